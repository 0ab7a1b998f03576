/** The health of the disks beneath a pool. Shared pools have none. */
import type { JSX } from "preact";

import { Card, Facts, Loaded, Notice, Status, Table } from "../../components/basics";
import { apiUrl, segments } from "../../data/api";
import { formatTime } from "../../data/format";
import { useResource } from "../../data/resource";
import { viewsServer } from "../../data/roles";
import { isClustered } from "../../data/session";
import type { StorageDevice, StorageHealth, StoragePoolHealth, StorageScrub } from "../../data/types";

const REFRESH_MS = 30_000;

function describeScrub({ state, date, by_covey, repaired_errors, unrepaired_errors }: StorageScrub): string {
  if (state === "none") {
    return "None";
  }
  const origin = `started by ${by_covey ? "covey" : "the host"}`;
  const errors = `${repaired_errors} errors repaired, ${unrepaired_errors} not repaired`;
  return `${[state, date && formatTime(date), origin].filter(Boolean).join(", ")}; ${errors}`;
}

function describeErrors(device: StorageDevice): string {
  const counts = { read: device.read_errors, write: device.write_errors, checksum: device.checksum_errors };
  return Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([kind, count]) => `${count} ${kind}`)
    .join(", ");
}

function MemberHealth({ health }: { health: StorageHealth }): JSX.Element {
  const fixes = new Set([...health.devices.map(({ fix }) => fix), health.damage_fix].filter(Boolean));
  return (
    <Card title={isClustered() ? `Disks on ${health.location}` : "Disks"}>
      {health.damage && <Notice>{health.damage}</Notice>}
      {[...fixes].map((fix) => (
        <Notice key={fix} tone="warn">
          {fix}
        </Notice>
      ))}
      <Facts
        rows={[
          ["Health", <Status text={health.state} />],
          ["Not checked", health.error],
          ["Last scrub", health.scrub && describeScrub(health.scrub)],
        ]}
      />
      {health.devices.length > 0 && (
        <Table
          rows={health.devices}
          empty={["No disks", "The pool is not on a local disk."]}
          columns={[
            ["Device", (device) => device.path || device.group],
            ["Layer", (device) => device.layer],
            ["Serial number", (device) => device.serial],
            ["State", (device) => <Status text={device.state} />],
            ["Errors", describeErrors],
            ["Details", (device) => device.detail && `It ${device.detail}.`],
          ]}
        />
      )}
    </Card>
  );
}

export function PoolHealth({ pool }: { pool: string }): JSX.Element | null {
  const url = viewsServer() ? apiUrl(segments`/storage-pools/${pool}/health`) : "";
  const health = useResource<StoragePoolHealth>(url, /^storage-pool-/, REFRESH_MS);
  if (url === "" || (health.value === undefined && !health.error)) {
    return null;
  }
  return (
    <Loaded from={health}>
      {({ members }) => (
        <>
          {members.map((member) => (
            <MemberHealth key={member.location} health={member} />
          ))}
        </>
      )}
    </Loaded>
  );
}
