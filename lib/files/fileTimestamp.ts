/** Formats the current time for use in a file name, such as 20270131T100000Z. */
export function formatFileTimestamp(): string {
  return new Date().toISOString().replaceAll(/[-:]|\.\d+/g, "");
}
