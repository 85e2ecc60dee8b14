/**
 * Memory that returns to the operating system once it is unreachable.
 *
 * An ordinary `ArrayBuffer` comes from `malloc`, and glibc shrinks its heap only from the top, so one live buffer keeps
 * gigabytes of freed ones resident. V8 maps each resizable `ArrayBuffer` separately, and unmaps it when it collects it.
 * These buffers are never resized, so a view stays valid for as long as it is referenced.
 */

import vm from "node:vm";
import { allocateBytes } from "./freshBytes.js";

/** Half of Linux's default `vm.max_map_count`, at which V8 aborts the process. Adjacent mappings count as one. */
const maxMappings = 32_768;
/** The problem is specific to glibc, and the remedy to Node.js. */
const usesMappings =
  process.platform === "linux" && !("bun" in process.versions || "deno" in process.versions);

const ResizableBuffer = ArrayBuffer as new (
  length: number,
  options: { maxByteLength: number },
) => ArrayBuffer;

let mappingCount = 0;
const mappings = new FinalizationRegistry<null>(() => mappingCount--);

/** Allocates an uninitialized buffer for long-lived data. It occupies whole pages, so it should have at least 16 KiB. */
export function allocatePages(length: number): ArrayBuffer {
  if (!usesMappings || mappingCount >= maxMappings) return allocateBytes(length).buffer;
  const buffer = new ResizableBuffer(length, { maxByteLength: length });
  mappingCount++;
  mappings.register(buffer, null);
  return buffer;
}

/**
 * Starts an incremental garbage collection of this thread's heap. Only allocations cause one otherwise, so an idle thread
 * would keep its unreachable buffers. Unlike `gc`, `measureMemory` needs no flag that would affect the application.
 */
export function startGarbageCollection(): void {
  if (!usesMappings) return;
  // The first call would print an ExperimentalWarning, on which the user can't act.
  const emitWarning: unknown = Reflect.get(process, "emitWarning");
  process.emitWarning = () => {};
  try {
    vm.measureMemory({ execution: "eager" }).catch(() => {});
  } finally {
    Reflect.set(process, "emitWarning", emitWarning);
  }
}
