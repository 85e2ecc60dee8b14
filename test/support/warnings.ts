import { onTestFinished, vi } from "vitest";

/** Collects the text and the detail of each process warning, instead of printing it, until the test finishes. */
export function captureWarnings(): string[] {
  const warnings: string[] = [];
  const spy = vi.spyOn(process, "emitWarning").mockImplementation((warning) => {
    warnings.push(`${String(warning)}\n${(warning as { detail?: string }).detail ?? ""}`);
  });
  onTestFinished(() => spy.mockRestore());
  return warnings;
}
