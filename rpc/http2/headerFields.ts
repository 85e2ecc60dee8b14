/** Bit flags that classify request header fields for validation (RFC 9113, section 8). */
export const FieldRule = {
  /** Pseudo-headers: each may occur once, and only before the regular fields. */
  METHOD: 0x1,
  SCHEME: 0x2,
  PATH: 0x4,
  AUTHORITY: 0x8,
  /** The field is forbidden in requests or conflicts with another field. */
  INVALID: 0x10,
  CONTENT_LENGTH: 0x20,
} as const;
/** Mask of the pseudo-header bits in `FieldRule`. */
export const pseudoFields = 0xf;
/** Mask of the pseudo-headers that every request must have. */
export const requiredFields = 0x7;

export interface Field {
  readonly name: string;
  readonly value: string;
  /** The field's size for HPACK table and header list accounting. */
  readonly size: number;
  /** Bits of `FieldRule`; 0 for most fields. */
  readonly rule: number;
}

const rules = new Map<string, number>([
  [":method", FieldRule.METHOD],
  [":scheme", FieldRule.SCHEME],
  [":path", FieldRule.PATH],
  [":authority", FieldRule.AUTHORITY],
  ["content-length", FieldRule.CONTENT_LENGTH],
  ...["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"].map(
    (name) => [name, FieldRule.INVALID] as const,
  ),
]);

const validName = /^[!#$%&'*+\-.^_`|~0-9a-z]+$/;
const invalidValue = /[\0\r\n]/;

function getRule(name: string, value: string): number {
  if (invalidValue.test(value)) return FieldRule.INVALID;
  const rule = rules.get(name);
  if (rule === FieldRule.PATH && value === "") return FieldRule.INVALID;
  if (rule !== undefined) return rule;
  if (name === "te" && value !== "trailers") return FieldRule.INVALID;
  return validName.test(name) ? 0 : FieldRule.INVALID;
}

/** Per-field overhead in HPACK size accounting (RFC 7541, section 4.1). */
const fieldOverheadBytes = 32;

export function createField(name: string, value: string): Field {
  const size = name.length + value.length + fieldOverheadBytes;
  return { name, value, size, rule: getRule(name, value) };
}

/** The HPACK static table (RFC 7541, appendix A). Each entry is a name, optionally followed by a space and a value. */
const staticTable = `
:authority|:method GET|:method POST|:path /|:path /index.html|:scheme http|:scheme https|:status 200
:status 204|:status 206|:status 304|:status 400|:status 404|:status 500|accept-charset
accept-encoding gzip, deflate|accept-language|accept-ranges|accept|access-control-allow-origin|age|allow
authorization|cache-control|content-disposition|content-encoding|content-language|content-length
content-location|content-range|content-type|cookie|date|etag|expect|expires|from|host|if-match
if-modified-since|if-none-match|if-range|if-unmodified-since|last-modified|link|location|max-forwards
proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|server|set-cookie
strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate`;

/** The parsed static table. HPACK indexes start at 1. */
export const staticFields: readonly Field[] = staticTable
  .trim()
  .split(/[\n|]/)
  .map((line) => {
    const [name = "", ...value] = line.split(" ");
    return createField(name, value.join(" "));
  });
