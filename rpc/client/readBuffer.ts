import { connect, type Socket, type TcpNetConnectOpts } from "node:net";

/** Initial read buffer size. It doubles whenever a read fills the buffer. */
const minReadMemoryBytes = 4 * 1024;
const maxReadMemoryBytes = 1024 * 1024;

/**
 * A socket's read buffer. Successive reads are contiguous and never overwritten, so a message that spans several reads
 * need not be copied.
 */
class ReadBuffer {
  #size: number = minReadMemoryBytes;
  #bytes = Buffer.allocUnsafeSlow(this.#size);
  #used = 0;

  /** Returns the region for the next read. */
  freeSpace(): Buffer {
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
    // The read filled the buffer, so grow the next one.
    if (this.#used === this.#bytes.length)
      this.#size = Math.min(this.#size * 2, maxReadMemoryBytes);
    return this.#bytes.subarray(start, this.#used);
  }
}

/**
 * Like `net.connect`, but avoids its per-read allocation, which causes frequent garbage collection at high throughput.
 */
export function connectWithReadBuffer(address: TcpNetConnectOpts): Socket {
  const memory = new ReadBuffer();
  const socket = connect({
    ...address,
    onread: {
      buffer: () => memory.freeSpace(),
      callback: (length) => {
        socket.emit("data", memory.take(length));
        return true;
      },
    },
  });
  return socket;
}
