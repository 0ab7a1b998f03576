/** Creates an instance from another one, or from one of its snapshots, with copies of its volumes. */
import type { JSX } from "preact";

import { NAME_WORDS } from "../../components/collection";
import { AskButton, type FieldSpec } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { apiUrl, change } from "../../data/api";
import { navigate } from "../../data/route";
import { isClustered, members } from "../../data/session";
import type { Config, CreateInstanceRequest, Devices, Instance, InstanceSnapshot } from "../../data/types";
import { attachesVolume, attachesVolumes } from "../../data/volumes";

export const NEW_NAME = { label: "New name", required: true, names: [...NAME_WORDS, "already in use"] };
const [COPY, OMIT, SHARE] = ["copy", "omit", "share"];

interface Props {
  instance: Instance;
  snapshot?: InstanceSnapshot;
}

/** Hides every disk that attaches a volume. */
function masksOf(devices: Devices): Devices {
  const disks = Object.entries(devices).filter(([, device]) => attachesVolume(device));
  return Object.fromEntries(disks.map(([id]) => [id, { type: "none" }]));
}

/** The server gives the copy the configuration, the profiles and the devices of its source. */
async function copyInstance({ instance, snapshot }: Props, values: Config): Promise<void> {
  const { project, type, description } = instance;
  const { name = "", target, only, volumes } = values;
  const source = snapshot ? `${instance.name}/${snapshot.name}` : instance.name;
  const { metadata } = await change<CreateInstanceRequest>("POST", apiUrl("/instances", { project, target }), {
    name,
    type,
    description,
    devices: volumes === OMIT ? masksOf((snapshot ?? instance).expanded_devices) : {},
    source: { type: "copy", source, instance_only: Boolean(only), share_volumes: volumes === SHARE },
  });
  navigate("instances", project, name);
  for (const note of Array.isArray(metadata?.notes) ? metadata.notes : []) {
    notify(String(note));
  }
}

function fieldsOf({ instance, snapshot }: Props): Record<string, FieldSpec> {
  const volumes: FieldSpec = {
    label: "Attached volumes",
    hint: "Volumes that are read-only, or that other instances use too, are never copied.",
    names: ["is not copied"],
    choices: [
      [COPY, "Copy them too"],
      [OMIT, "Leave them all out"],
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
