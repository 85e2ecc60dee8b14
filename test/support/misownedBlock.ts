import { vi } from "vitest";
import { ByteArena } from "../../kvserver/mvcc/byteArena.js";

/** Plants a bug: the next block of any store records the wrong owner, as if it had been freed early and reused. */
export function misownNextBlock(): void {
  const spy = vi.spyOn(ByteArena.prototype, "allocate");
  spy.mockImplementation(function (this: ByteArena, size, owner) {
    spy.mockRestore();
    return this.allocate(size, owner + 1);
  });
}
