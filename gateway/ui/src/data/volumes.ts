/** The custom volumes of a project, and the disk devices that attach them. */
import { type Query, apiUrl, change, get, segments } from "./api";
import { formatSize } from "./format";
import { type Resource, useLoaded, useResource } from "./resource";
import type { Config, CreateStorageVolumeRequest, Devices, StoragePool, StorageVolume } from "./types";

export type PoolVolume = StorageVolume & { pool: string };
export type VolumeName = Pick<PoolVolume, "pool" | "project" | "name" | "location">;

/** Those of a new, empty volume. */
export const CONTENT_TYPES: [string, string][] = [
  ["filesystem", "File system"],
  ["block", "Disk of a virtual machine"],
];

/** Whether all members use the same storage. */
export function isSharedDriver(driver = ""): boolean {
  return driver.startsWith("ceph") || driver === "nfs";
}

/** Whether the pool can have root disks and block volumes. */
export function takesDisks(pool?: StoragePool): boolean {
  return takesIsos(pool) && pool?.driver !== "nfs";
}

export function takesIsos(pool?: StoragePool): boolean {
  return pool?.driver !== "cephfs";
}

export function usePools(): StoragePool[] {
  return useResource<StoragePool[]>(apiUrl("/storage-pools", { recursion: 1 }), /^storage-pool-/).value ?? [];
}

/** Empty on a standalone server, and for a volume that all members share. */
export function memberOf({ location }: { location: string }): string {
  return location === "none" ? "" : location;
}

export function isUsableOn(volume: PoolVolume, member: string): boolean {
  return ["", member].includes(memberOf(volume));
}

export function volumesUrl(pool: string, query: Query): string {
  return apiUrl(segments`/storage-pools/${pool}/volumes/custom`, query);
}

/** `suffix` must already be encoded. Several members can each have a volume of the same name. */
export function volumeUrl(volume: VolumeName, suffix = "", query: Query = {}): string {
  const { pool, project, name } = volume;
  const path = segments`/storage-pools/${pool}/volumes/custom/${name}`;
  return apiUrl(path + suffix, { project, target: memberOf(volume), ...query });
}

/** The copy has no snapshots. */
export function copyVolume(from: VolumeName, to: VolumeName, snapshot?: string): Promise<unknown> {
  const name = snapshot ? `${from.name}/${snapshot}` : from.name;
  return change<CreateStorageVolumeRequest>(
    "POST",
    volumesUrl(to.pool, { project: to.project, target: memberOf(to) }),
    { name: to.name, source: { type: "copy", name, pool: from.pool, location: memberOf(from), volume_only: true } },
  );
}

export async function listVolumes(project: string): Promise<PoolVolume[]> {
  const pools = await get<StoragePool[]>(apiUrl("/storage-pools", { recursion: 1 }));
  const ofPool = async ({ name: pool }: StoragePool): Promise<PoolVolume[]> =>
    (await get<StorageVolume[]>(volumesUrl(pool, { project, recursion: 1 })))
      .filter(({ name }) => !name.includes("/"))
      .map((volume) => ({ ...volume, pool, project }));
  return (await Promise.all(pools.filter(({ status }) => status !== "Pending").map(ofPool))).flat();
}

/** An empty project loads nothing. */
export function useVolumes(project: string): Resource<PoolVolume[]> {
  return useLoaded(project, () => listVolumes(project), /^storage-(pool|volume)-/);
}

export function attachesVolume({ type, pool, source }: Config): boolean {
  return type === "disk" && Boolean(pool && source);
}

export function attachesVolumes(devices: Devices): boolean {
  return Object.values(devices).some(attachesVolume);
}

export function isAttachedBy(volume: PoolVolume, device: Config): boolean {
  return attachesVolume(device) && device.pool === volume.pool && device.source === volume.name;
}

export function volumeId({ pool, name }: PoolVolume): string {
  return `${pool}/${name}`;
}

/** The choices of a picker, by `volumeId`. Volumes of the same name on several members are one choice. */
export function volumeChoices(volumes: PoolVolume[]): [string, string][] {
  const details = new Map<string, Set<string>>();
  for (const volume of volumes) {
    const known = details.get(volumeId(volume)) ?? new Set();
    details.set(volumeId(volume), known.add(memberOf(volume)).add(formatSize(volume.config.size ?? "")));
  }
  return [...details].map(([id, texts]) => {
    const text = [...texts].filter(Boolean).join(", ");
    return [id, text ? `${id} (${text})` : id];
  });
}
