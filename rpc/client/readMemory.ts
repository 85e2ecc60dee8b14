import { connect, type Socket, type TcpNetConnectOpts } from "node:net";

/** Initial read buffer size. It doubles whenever a read fills the buffer. */
const minReadMemoryBytes = 4 * 1024;
const maxReadMemoryBytes = 1024 * 1024;

/**
 * The memory that one socket reads into. What arrives lies one piece behind the other and never changes, so that
 * a message in several pieces need not be copied.
 */
class ReadMemory {
  #size: number = minReadMemoryBytes;
  #bytes = Buffer.allocUnsafeSlow(this.#size);
  #used = 0;

  /** Where the next read goes. */
  room(): Buffer {
    if (this.#bytes.length - this.#used < this.#size / 4) {
      this.#bytes = Buffer.allocUnsafeSlow(this.#size);
      this.#used = 0;
    }
    return this.#bytes.subarray(this.#used);
  }

  /** Returns the `length` bytes that were read. */
  take(length: number): Buffer {
    const start = this.#used;
    this.#used += length;
    // More has arrived than there was room for.
    if (this.#used === this.#bytes.length)
      this.#size = Math.min(this.#size * 2, maxReadMemoryBytes);
    return this.#bytes.subarray(start, this.#used);
  }
}

/**
 * As `connect` of `node:net`. That allocates memory for each read, so that the garbage collector runs again and
 * again while much arrives.
 */
export function connectWithMemory(address: TcpNetConnectOpts): Socket {
  const memory = new ReadMemory();
  const socket = connect({
    ...address,
    onread: {
      buffer: () => memory.room(),
      callback: (length) => {
        socket.emit("data", memory.take(length));
        return true;
      },
    },
  });
  return socket;
}
