/** Storage pools, the custom volumes of a pool, and a volume's snapshots and backups. */
import type { JSX } from "preact";

import { Card, Page, ResourceTable, Status } from "../components/basics";
import { Meter } from "../components/charts";
import { NAME_FIELD, USED_BY, nameColumn } from "../components/collection";
import { AskButton, DeleteButton } from "../components/dialog";
import { EditButton } from "../components/editor";
import { UploadButton } from "../components/feedback";
import { CreateOnMembers, type Variant } from "../components/create_on_members";
import { type OwnerUrl, SavedStates } from "../components/saved_states";
import { Writable } from "../components/writable";
import { apiUrl, change, segments } from "../data/api";
import { formatBytes } from "../data/format";
import { useResource } from "../data/resource";
import { operates, viewsServer } from "../data/roles";
import { link, navigate } from "../data/route";
import { isAdministrator, isClustered, isDown, members, server, useProject } from "../data/session";
import { useStore } from "../data/store";
import type { Pool, Volume } from "../data/types";
import { CephCard } from "./ceph";

const DRIVER_KEYS: Record<string, Variant["keys"]> = {
  dir: { source: { label: "Directory", hint: "An empty directory. Without one, the pool is in the state directory." } },
  ceph: {
    "ceph.cluster_name": { label: "Ceph cluster" },
    "ceph.osd.pool_name": { label: "OSD pool", hint: "Empty means the name of this pool." },
  },
};
const DISK_KEYS: Variant["keys"] = {
  source: { label: "Disk", hint: "A block device, whose data is lost. Without one, the pool is a loop file." },
  size: { label: "Size of the loop file", hint: "For example, 100GiB." },
};

function variantsOf(drivers: string[]): Variant[] {
  return [...drivers]
    .sort((a, b) => Number(b === "dir") - Number(a === "dir"))
    .map((driver) => ({
      id: driver,
      label: driver,
      entity: `storage_${driver}`,
      body: { driver },
      keys: DRIVER_KEYS[driver] ?? (driver.startsWith("ceph") ? {} : DISK_KEYS),
    }));
}

function PoolUsage({ pool, target }: { pool: string; target?: string }): JSX.Element {
  const url = apiUrl(segments`/storage-pools/${pool}/resources`, { target });
  const { value, error } = useResource<{ space: { used: number; total: number } }>(url);
  const { used = 0, total = 0 } = value?.space ?? {};
  const amounts = value ? `${formatBytes(used)} of ${formatBytes(total)}` : error;
  return <Meter used={used} total={total} label={target ? `${target}: ${amounts}` : amounts} />;
}

function Pools(): JSX.Element {
  const pools = useResource<Pool[]>(apiUrl("/storage-pools", { recursion: 1 }), /^storage-pool-/);
  const online = useStore(members)
    .filter((member) => !isDown(member))
    .map((member) => member.server_name);
  const drivers = server.value?.environment.storage_supported_drivers.map(({ Name }) => Name) ?? [];
  const urlOf = (name: string, target = ""): string => apiUrl(segments`/storage-pools/${name}`, { target });
  return (
    <Page
      title="Storage"
      actions={
        isAdministrator() && (
          <CreateOnMembers kind="pool" path="/storage-pools" choice="Driver" variants={variantsOf(drivers)} />
        )
      }
    >
      <Card title="Pools">
        <ResourceTable
          from={pools}
          empty={["No storage pools", "Instances need a pool. Create one first."]}
          columns={[
            nameColumn((pool) => link("storage", pool.name)),
            ["Driver", (pool) => pool.driver],
            ["Status", (pool) => <Status text={pool.status} />],
            viewsServer() && [
              "Disk space",
              ({ name, status }) =>
                status === "Created" &&
                (isClustered() ? online : [undefined]).map((target) => <PoolUsage pool={name} target={target} />),
            ],
            USED_BY,
          ]}
          actions={({ name, driver }) =>
            viewsServer() && (
              <Writable value={isAdministrator()}>
                <EditButton
                  what={`pool ${name}`}
                  url={urlOf(name)}
                  memberUrl={(member) => urlOf(name, member)}
                  entity={`storage_${driver}`}
                  fields={["description", "config"]}
                />
                <DeleteButton what={`pool ${name}`} url={urlOf(name)} />
              </Writable>
            )
          }
        />
      </Card>
      {isClustered() && viewsServer() && <CephCard />}
    </Page>
  );
}

/** Several members can each have a volume of the same name. */
function volumeUrl(pool: string, project: string, name: string, location: string): OwnerUrl {
  const target = location === "none" ? "" : location;
  return (suffix, query) =>
    apiUrl(segments`/storage-pools/${pool}/volumes/custom/${name}` + suffix, { project, target, ...query });
}

function Volumes({ pool }: { pool: string }): JSX.Element {
  const project = useProject();
  const path = segments`/storage-pools/${pool}/volumes/custom`;
  const driver = useResource<Pool>(apiUrl(segments`/storage-pools/${pool}`)).value?.driver;
  const all = useResource<Volume[]>(apiUrl(path, { project, recursion: 1 }), /^storage-volume-/);
  const volumes = { ...all, value: all.value?.filter(({ name }) => !name.includes("/")) };
  const targets = useStore(members).map((member) => member.server_name);
  const uploadIso = (file: File): Promise<unknown> => {
    const name = file.name.replace(/\.iso$/i, "").replace(/[^\w.-]+/g, "-");
    return change("POST", apiUrl(path, { project }), file, { "X-LXD-name": name, "X-LXD-type": "iso" });
  };
  return (
    <Page
      title={pool}
      parent={["Storage", link("storage")]}
      actions={
        <>
          <UploadButton label="Upload ISO image" upload={(files) => Promise.all(files.map(uploadIso))} />
          <AskButton<string>
            label="Create volume"
            title="Create a custom volume"
            button="Create"
            primary
            fields={{
              name: NAME_FIELD,
              size: { label: "Size", hint: "For example, 10GiB. Empty means the pool's default." },
              content_type: {
                label: "Type",
                choices: [
                  ["filesystem", "File system"],
                  ["block", "Disk of a virtual machine"],
                ],
              },
              ...(isClustered() && { target: { label: "Member", choices: [["", "Automatic"], ...targets] } }),
            }}
            submit={({ size, target, ...volume }) =>
              change("POST", apiUrl(path, { project, target }), { ...volume, config: size ? { size } : {} })
            }
          />
        </>
      }
    >
      <Card title={`Custom volumes of project ${project}`}>
        <ResourceTable
          from={volumes}
          empty={["No custom volumes", "A custom volume holds data that outlives instances."]}
          columns={[
            nameColumn<Volume>((volume) => link("storage", pool, volume.name, volume.location, project)),
            ["Type", (volume) => volume.content_type],
            ["Size", (volume) => volume.config.size ?? "no limit"],
            isClustered() && ["Member", (volume) => volume.location || "all"],
            USED_BY,
          ]}
          actions={({ name, location }) => (
            <>
              <EditButton
                what={`volume ${name}`}
                url={volumeUrl(pool, project, name, location)("")}
                entity={`storage_volume_${driver}`}
                fields={["description", "config"]}
              />
              <DeleteButton what={`volume ${name}`} url={volumeUrl(pool, project, name, location)("")} />
            </>
          )}
        />
      </Card>
    </Page>
  );
}

export function StorageScreen({ path }: { path: string[] }): JSX.Element {
  const selected = useProject();
  const [pool, volume, location = "", project = selected] = path;
  if (pool && volume) {
    return (
      <Page title={volume} parent={[pool, link("storage", pool)]}>
        <Writable value={operates(project)}>
          <SavedStates
            url={volumeUrl(pool, project, volume, location)}
            restoreBackup={async (archive, name) => {
              const target = location === "none" ? "" : location;
              const url = apiUrl(segments`/storage-pools/${pool}/volumes/custom`, { project, target });
              await change("POST", url, archive, { "X-LXD-name": name });
              navigate("storage", pool);
            }}
          />
        </Writable>
      </Page>
    );
  }
  return pool ? <Volumes pool={pool} /> : <Pools />;
}
