/** Creates an instance from another one, or from one of its snapshots, with copies of its volumes. */
import type { JSX } from "preact";

import { NAME_WORDS } from "../../components/collection";
import { AskButton, type FieldSpec } from "../../components/dialog";
import { devicesInSnapshot } from "../../components/saved_states";
import { apiUrl, change, get, messageOf, undoCreations } from "../../data/api";
import { navigate } from "../../data/route";
import { isClustered, members } from "../../data/session";
import type {
  Config,
  CreateInstanceRequest,
  Devices,
  Instance,
  InstanceSnapshot,
  StorageVolumeSnapshot,
} from "../../data/types";
import {
  type PoolVolume,
  attachesVolumes,
  copyVolume,
  isAttachedBy,
  isUsableOn,
  listVolumes,
  memberOf,
  volumeUrl,
} from "../../data/volumes";

export const NEW_NAME = { label: "New name", required: true, names: [...NAME_WORDS, "already in use"] };
/** The keys that describe an instance's files, and so stay true for a copy. */
const COPIED_VOLATILE_KEYS = ["volatile.base_image", "volatile.last_state.idmap"];
const [COPY, OMIT, SHARE] = ["copy", "omit", "share"];

interface Props {
  instance: Instance;
  snapshot?: InstanceSnapshot;
}

/** The volume's snapshot that was taken together with that of the instance. */
async function companionOf(volume: PoolVolume, snapshot: InstanceSnapshot): Promise<string> {
  const all = await get<StorageVolumeSnapshot[]>(volumeUrl(volume, "/snapshots", { recursion: 1 }));
  const found = all.find(({ created_at }) => created_at === snapshot.created_at);
  if (!found) {
    throw new Error(`The volume ${volume.name} has no snapshot of that time, so the volumes cannot be copied`);
  }
  return found.name.replace(/^.*\//, "");
}

/** Returns the devices that differ in the copy. Adds the URL of each new volume to `created`. */
async function devicesOfCopy({ instance, snapshot }: Props, values: Config, created: string[]): Promise<Devices> {
  const { name = "", target = "", volumes: mode } = values;
  const volumes = mode === COPY || mode === OMIT ? await listVolumes(instance.project) : [];
  const devices: Devices = {};
  for (const [id, device] of Object.entries((snapshot ?? instance).expanded_devices)) {
    const volume = volumes.find((one) => isAttachedBy(one, device) && isUsableOn(one, instance.location));
    if (volume && (volume.content_type === "iso" || volume.used_by.length > 1)) {
      continue;
    }
    if (mode === OMIT && attachesVolumes({ device })) {
      devices[id] = { type: "none" };
    } else if (volume) {
      const location = memberOf(volume) && (target || volume.location);
      const copy = { ...volume, name: `${name}-${volume.name}`, location };
      if (!created.includes(volumeUrl(copy))) {
        await copyVolume(volume, copy, snapshot && (await companionOf(volume, snapshot)));
        created.push(volumeUrl(copy));
      }
      devices[id] = { ...device, source: copy.name };
    }
  }
  return devices;
}

async function copyInstance(props: Props, values: Config): Promise<void> {
  const { instance, snapshot } = props;
  const { project, type, description } = instance;
  const { name = "", target, only } = values;
  const original = snapshot ?? instance;
  const config = Object.fromEntries(
    Object.entries(original.config).filter(
      ([key]) => !key.startsWith("volatile.") || COPIED_VOLATILE_KEYS.includes(key),
    ),
  );
  const created: string[] = [];
  try {
    const devices = { ...original.devices, ...(await devicesOfCopy(props, values, created)) };
    const source = snapshot ? `${instance.name}/${snapshot.name}` : instance.name;
    await change<CreateInstanceRequest>("POST", apiUrl("/instances", { project, target }), {
      name,
      type,
      description,
      profiles: original.profiles,
      config,
      devices,
      source: { type: "copy", source, instance_only: Boolean(only) },
    });
  } catch (error) {
    throw created.length > 0 ? new Error(`${messageOf(error)}; ${await undoCreations(created)}`) : error;
  }
  navigate("instances", project, name);
}

function fieldsOf({ instance, snapshot }: Props): Record<string, FieldSpec> {
  const canCopy = !snapshot || devicesInSnapshot(snapshot).length > 0;
  const volumes: FieldSpec = {
    label: "Attached volumes",
    hint: "ISO images, and volumes that other instances use too, stay attached.",
    names: ["the volumes cannot be copied"],
    choices: [
      ...(canCopy ? [[COPY, "Copy them too"] satisfies [string, string]] : []),
      [OMIT, "Leave them out"],
      [SHARE, "Share the originals, with their present data"],
    ],
  };
  const only: FieldSpec = {
    label: "Snapshots",
    choices: [
      ["", "Copy them too"],
      ["only", "Leave them out"],
    ],
  };
  const names = members.value.filter(({ status }) => status === "Online").map(({ server_name }) => server_name);
  return {
    name: NEW_NAME,
    ...(isClustered() && { target: { label: "Member", choices: [["", "Automatic"], ...names], names: [] } }),
    ...(attachesVolumes((snapshot ?? instance).expanded_devices) && { volumes }),
    ...(!snapshot && { only }),
  };
}

export function CopyButton(props: Props): JSX.Element {
  const { instance, snapshot } = props;
  return (
    <AskButton
      label="Copy"
      title={snapshot ? `Create an instance from ${instance.name}/${snapshot.name}` : `Copy ${instance.name}`}
      fields={fieldsOf(props)}
      submit={(values) => copyInstance(props, values)}
    />
  );
}
