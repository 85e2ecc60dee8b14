"""Prints a data directory as JSON. Written solely from docs/reference/storage.md.

    python3 reader.py DIRECTORY

Exit code 0: the directory is intact. 1: it is corrupt, and `problem` gives the location.
"""

import hashlib
import json
import os
import re
import struct
import sys
from zlib import crc32 as crc


def u32(data, at):
    return struct.unpack_from("<I", data, at)[0]


def i32(data, at):
    return struct.unpack_from("<i", data, at)[0]


def u64(data, at):
    return struct.unpack_from("<Q", data, at)[0]


class Problem(Exception):
    def __init__(self, code, file, offset=None):
        super().__init__(code)
        self.told = {"code": code, "file": file, "offset": offset}


def check_head(data, magic, name):
    """Validates the 64-byte header common to all files."""
    if len(data) < 64 or data[:8] != magic or u32(data, 60) != crc(data[:60]):
        raise Problem("CORRUPT", name, 0)
    if u32(data, 8) != 9:
        raise Problem("UNSUPPORTED_FORMAT", name)


# --- the log

START, HARD_STATE, ENTRIES, RESET, SEAL, CLOSE, TYPED_ENTRIES = 1, 2, 3, 4, 5, 6, 7
RECORDS_FROM = 128


class Segment:
    def __init__(self, path, name, number, storage_id):
        with open(path, "rb") as file:
            self.data = file.read()
        self.name = name
        check_head(self.data, b"RAFTWAL\0", name)
        if self.data[16:32] != storage_id or u64(self.data, 32) != number:
            raise Problem("FOREIGN", name)
        self.seed = crc(storage_id + struct.pack("<Q", number))
        self.tag = self.seed | 1
        self.records = []
        at = RECORDS_FROM
        while (record := self.record(at)) is not None:
            self.records.append(record)
            at = record["end"]
        self.end = at
        self.is_sealed = any(record["type"] == SEAL for record in self.records)
        self.judge_length()

    def judge_length(self):
        made = u64(self.data, 40)
        if len(self.data) < made:
            raise Problem("CORRUPT", self.name, len(self.data))

    @property
    def mark(self):
        """Returns the synced offset and the commit hint's index and term; zeros if the mark is absent or invalid."""
        mark = self.data[64:128]
        return struct.unpack_from("<QQQ", mark) if u32(mark, 60) == crc(mark[:60], self.seed) else (0, 0, 0)

    @property
    def is_begun(self):
        return len(self.records) > 0

    @property
    def rest_is_zero(self):
        return not any(self.data[self.end :])

    def record(self, at):
        data = self.data
        if at + 24 > len(data) or u32(data, at) != self.tag:
            return None
        length, place, batch_start = struct.unpack_from("<III", data, at + 8)
        end = at + 24 + (length + 7) // 8 * 8
        if place != at or end > len(data):
            return None
        if u32(data, at + 4) != crc(data[at + 8 : end], self.seed):
            return None
        payload = data[at + 24 : at + 24 + length]
        return {"type": data[at + 20], "payload": payload, "end": end, "batch": batch_start}

    def proof_of_corruption(self):
        """Whether a valid later record proves that the bytes at the end of the log had been synced."""
        for at in range(self.end + 8, len(self.data) - 23, 8):
            record = self.record(at)
            if record is not None and record["batch"] > self.end:
                return True
        return False


class Log:
    """The state that results from replaying the records in order."""

    def __init__(self):
        self.term, self.voted_for, self.joining = 0, -1, False
        self.before = (0, 0)
        self.commit_hint = None
        self.entries = []

    @property
    def last(self):
        return self.entries[-1][:2] if self.entries else self.before

    def hard_state(self, payload):
        self.term, self.voted_for, flags = struct.unpack_from("<Qii", payload)
        self.joining = flags & 1 == 1

    def apply(self, record, is_first, name):
        payload = record["payload"]
        if record["type"] == START:
            self.hard_state(payload)
            before = struct.unpack_from("<QQ", payload, 16)
            if is_first:
                self.before = before
            elif before != self.last:
                raise Problem("CORRUPT", name, RECORDS_FROM)
        elif record["type"] == HARD_STATE:
            self.hard_state(payload)
        elif record["type"] in (ENTRIES, TYPED_ENTRIES):
            self.add(payload, u32(payload, 20))
        elif record["type"] == RESET:
            self.before = struct.unpack_from("<QQ", payload)
            self.entries = []

    def add(self, payload, kind):
        first, term, count = struct.unpack_from("<QQI", payload)
        self.entries = [entry for entry in self.entries if entry[0] < first]
        at = 24
        for index in range(first, first + count):
            length = u32(payload, at)
            self.entries.append((index, term, payload[at + 4 : at + 4 + length].hex(), kind))
            at += 4 + length

    def term_at(self, index):
        if index == self.before[0]:
            return self.before[1]
        return next((entry[1] for entry in self.entries if entry[0] == index), None)


def read_log(directory, names, storage_id):
    numbers = sorted(int(match[1]) for name in names if (match := re.fullmatch(r"wal-(\d{16})\.log", name)))
    for number, following in zip(numbers, numbers[1:]):
        if following != number + 1:
            raise Problem("MISSING", f"wal-{number + 1:016}.log")
    if not numbers:
        raise Problem("MISSING", "wal-0000000000000001.log")
    segments = []
    for number in numbers:
        name = f"wal-{number:016}.log"
        segments.append(Segment(os.path.join(directory, name), name, number, storage_id))
    log = Log()
    torn = None
    for at, segment in enumerate(segments):
        is_last = all(not later.is_begun and later.rest_is_zero for later in segments[at + 1 :])
        synced, hint_index, hint_term = segment.mark
        if hint_index > 0:
            log.commit_hint = {"index": hint_index, "term": hint_term}
        if synced > segment.end:
            raise Problem("CORRUPT", segment.name, segment.end)
        if not segment.is_sealed and not is_last:
            raise Problem("CORRUPT", segment.name, segment.end)
        if segment.is_sealed and at == len(segments) - 1:
            raise Problem("MISSING", f"wal-{numbers[-1] + 1:016}.log")
        if not segment.rest_is_zero:
            if segment.proof_of_corruption() or not is_last or segment.is_sealed:
                raise Problem("CORRUPT", segment.name, segment.end)
            torn = {"file": segment.name, "offset": segment.end}
        for record in segment.records:
            log.apply(record, at == 0, segment.name)
    return log, torn


# --- snapshots


def read_snapshot(path, name, storage_id):
    with open(path, "rb") as file:
        data = file.read()
    check_head(data, b"RAFTSNAP", name)
    if data[16:32] != storage_id:
        raise Problem("FOREIGN", name)
    version, length, checksum = struct.unpack_from("<III", data, 48)
    start = 64 + length
    if crc(data[64:start]) != checksum:
        raise Problem("CORRUPT", name, 64)
    cluster = {"version": version, "id": data[64:80].hex()} if version > 1 else None
    seed = u32(data, 60)
    trailer = data[-32:]
    if trailer[:8] != b"SNAPEND\0" or u32(trailer, 28) != crc(trailer[:28], seed):
        raise Problem("CORRUPT", name, len(data) - 32)
    size, block_bytes = u64(trailer, 8), u32(data, 12)
    blocks = (size + block_bytes - 1) // block_bytes
    if len(data) != start + size + 4 * blocks + 32:
        raise Problem("CORRUPT", name, len(data))
    table = data[start + size : start + size + 4 * blocks]
    if u32(trailer, 16) != crc(table, seed):
        raise Problem("CORRUPT", name, start + size)
    state = data[start : start + size]
    for block in range(blocks):
        part = state[block * block_bytes : (block + 1) * block_bytes]
        if u32(table, 4 * block) != crc(part, seed):
            raise Problem("CORRUPT", name, start + block * block_bytes)
    digest = hashlib.sha256(state).hexdigest()
    content = {"bytes": size, "sha256": digest, "cluster": cluster}
    return {"index": u64(data, 32), "term": u64(data, 40), **content}


def read_snapshots(directory, names, storage_id):
    """Returns the newest intact snapshot, and the problems of any newer, corrupt ones."""
    places = []
    for name in names:
        match = re.fullmatch(r"snapshot-(\d+)-(\d+)", name)
        if match is not None:
            places.append((int(match[2]), int(match[1]), name))
    broken = []
    for index, term, name in sorted(places, reverse=True):
        try:
            snapshot = read_snapshot(os.path.join(directory, name), name, storage_id)
        except Problem as problem:
            if problem.told["code"] != "CORRUPT":
                raise
            broken.append((index, term, problem))
            continue
        if (snapshot["index"], snapshot["term"]) != (index, term):
            raise Problem("FOREIGN", name)
        return snapshot, broken
    return None, broken


def bring_together(log, snapshot, broken):
    index, term = (0, 0) if snapshot is None else (snapshot["index"], snapshot["term"])
    for lost_index, lost_term, problem in broken:
        if log.before[0] > index or log.term_at(lost_index) != lost_term:
            raise problem
    if log.term_at(index) == term:
        return log.entries
    if log.before[0] > index:
        raise Problem("MISSING", "snapshot")
    return []


def read(directory):
    names = sorted(os.listdir(directory))
    if "identity" not in names:
        raise Problem("MISSING", "identity")
    with open(os.path.join(directory, "identity"), "rb") as file:
        identity = file.read()
    check_head(identity, b"RAFTNODE", "identity")
    storage_id = identity[16:32]
    snapshot, broken = read_snapshots(directory, names, storage_id)
    log, torn = read_log(directory, names, storage_id)
    return {
        "nodeId": u32(identity, 12),
        "term": log.term,
        "votedFor": log.voted_for,
        "joining": log.joining,
        "snapshot": snapshot,
        "entries": bring_together(log, snapshot, broken),
        "commitHint": log.commit_hint,
        "torn": torn,
        "problem": None,
    }


try:
    result = read(sys.argv[1])
except Problem as problem:
    result = {"problem": problem.told}
print(json.dumps(result))
sys.exit(0 if result["problem"] is None else 1)
