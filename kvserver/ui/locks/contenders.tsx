import { formatDuration } from "../../../lib/duration.js";
import { parseKey } from "../../api/admin/keyText.js";
import type { Contender, ContenderList } from "../../api/admin/storeApiTypes.js";
import { usePolled } from "../api.js";
import { Card } from "../card.js";
import { Command } from "../command.js";
import { count } from "../format.js";
import { decodeKey, encodeKey } from "../keys/base64.js";
import { RequestStatus } from "../requestFailure.js";
import { linkTo } from "../route.js";
import { Table } from "../table.js";

const pollMs = 2000;

/** The queue of one lock. */
export function Contenders({ nameBase64 }: { readonly nameBase64: string }) {
  const name = decodeKey(nameBase64);
  const { value, error } = usePolled<ContenderList>(`api/lock?name=${encodeKey(name)}`, pollMs);
  const status = <RequestStatus value={value} error={error} />;
  if (value === null) return status;
  const { contenders } = value;
  return (
    <div class="stack">
      {status}
      <p>
        <a href="#locks">All locks</a>
      </p>
      <Card
        title={`Contenders for ${name}`}
        note="in queue order; a semaphore has several holders"
        class="locks"
      >
        <Table
          columns={["Place", "Contender", "Age", "Token"]}
          ifEmpty="Nobody holds this lock."
          rows={contenders.map((contender, at) => ({
            key: `${contender.token} ${contender.lease}`,
            cells: [
              <span>
                {at + 1} {at === 0 && <span class="badge ok">holder</span>}
              </span>,
              <ContenderName lock={name} contender={contender} />,
              formatAge(contender),
              count(contender.token),
            ],
          }))}
        />
        {value.count > contenders.length && (
          <p class="quiet">
            Showing {contenders.length} of {count(value.count)}. To list all, by lease ID:
            <Command words={["kv", "list"]} operands={[parseKey(`${name}/`)]} />
          </p>
        )}
      </Card>
    </div>
  );
}

interface ContenderNameProps {
  readonly lock: string;
  readonly contender: Contender;
}

export function ContenderName({ lock, contender }: ContenderNameProps) {
  const { keyBase64, lease } = contender;
  return (
    <>
      {describeValue(lock, contender)}
      {keyBase64 && (
        <a class="line" href={linkTo("keys", { key: keyBase64 })}>
          Show the whole value
        </a>
      )}
      <small class="line">lease {lease}</small>
    </>
  );
}

/** A Clerk stores "HOST PID" in the key of a lock. etcd's clients store nothing, and a candidate stores any value. */
function describeValue(lock: string, { value }: Contender): string {
  if (value === null) return "(not loaded)";
  return lock.includes("locks/") ? value.replace(/^(\S+) (\d+)$/, "$1, PID $2") : value;
}

export function formatAge({ ageMs, isOlder }: Contender): string {
  return `${isOlder ? "≥ " : ""}${formatDuration(ageMs)}`;
}
