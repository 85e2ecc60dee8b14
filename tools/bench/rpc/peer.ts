/** An RPC implementation under test. */
export interface Peer {
  /** Listens on a free loopback port, and returns the port. */
  serve(): Promise<number>;
  connect(port: number, payload: Uint8Array): Promise<Caller>;
}

export interface Caller {
  /** Starts one call; `done` is called after the reply was decoded. */
  call(done: () => void): void;
  close(): void;
}
