/** Changes to a whole instance, other than starting and stopping it. */
import type { JSX } from "preact";

import { NAME_WORDS } from "../../components/collection";
import { AskButton } from "../../components/dialog";
import { Action, notify } from "../../components/feedback";
import { apiUrl, change, segments } from "../../data/api";
import { command } from "../../data/format";
import { instanceUrl, isActive } from "../../data/instances";
import { useResource } from "../../data/resource";
import { navigate } from "../../data/route";
import type { Config, Image, Instance } from "../../data/types";
import { imageChoices } from "../images";
import { MoveButton } from "./move";
import { setState } from "./power";
import { NewVersionButton } from "./version";

const EXPORT_KEPT_MS = 24 * 3600 * 1000;
/** The keys that describe an instance's files, and so stay true for a copy. */
const COPIED_VOLATILE_KEYS = ["volatile.base_image", "volatile.last_state.idmap"];
const NEW_NAME = { label: "New name", required: true, names: [...NAME_WORDS, "already in use"] };

interface Props {
  instance: Instance;
}

function isStopped({ status }: Instance): boolean {
  return status === "Stopped";
}

function CopyButton({ instance }: Props): JSX.Element {
  const { name: source, project, type, profiles, devices, description } = instance;
  const config: Config = Object.fromEntries(
    Object.entries(instance.config).filter(
      ([key]) => !key.startsWith("volatile.") || COPIED_VOLATILE_KEYS.includes(key),
    ),
  );
  return (
    <AskButton
      label="Copy"
      title={`Copy ${source}`}
      fields={{
        name: NEW_NAME,
        only: {
          label: "Snapshots",
          choices: [
            ["", "Copy them too"],
            ["only", "Leave them out"],
          ],
        },
      }}
      command={({ name, only }) => command`copy ${source} ${name} --project ${project}` + (only && " --instance-only")}
      submit={async ({ name, only }) => {
        await change("POST", apiUrl("/instances", { project }), {
          ...{ name, type, profiles, config, devices, description },
          source: { type: "copy", source, instance_only: only !== "" },
        });
        navigate("instances", project, name);
      }}
    />
  );
}

function RebuildButton({ instance }: Props): JSX.Element {
  const { name, project, type } = instance;
  const images = useResource<Image[]>(apiUrl("/images", { recursion: 1, project }), /^image-/).value ?? [];
  const suitable = images.filter((image) => image.type === type);
  return (
    <AskButton
      label="Rebuild"
      title={`Rebuild ${name}?`}
      danger
      disabled={!isStopped(instance) || suitable.length === 0}
      tooltip={isStopped(instance) ? "Needs an image of this type in the project." : "Stop the instance first."}
      text="Its root disk is replaced with the image. Settings, addresses and attached volumes stay."
      fields={{ fingerprint: { label: "Image", choices: imageChoices(suitable) } }}
      submit={({ fingerprint }) =>
        change("POST", instanceUrl(instance, "/rebuild"), { source: { type: "image", fingerprint } })
      }
    />
  );
}

async function exportInstance(instance: Instance): Promise<void> {
  const name = `export-${Date.now()}`;
  await change("POST", instanceUrl(instance, "/backups"), { name, expires_at: new Date(Date.now() + EXPORT_KEPT_MS) });
  const anchor = document.createElement("a");
  anchor.href = instanceUrl(instance, segments`/backups/${name}/export`);
  anchor.download = "";
  anchor.click();
  notify(`The download has started. The backup ${name} is deleted after a day.`);
}

export function ManageActions({ instance }: Props): JSX.Element {
  const { name: current, project } = instance;
  const needsStop = isStopped(instance) ? {} : { disabled: true, tooltip: "Stop the instance first." };
  return (
    <>
      <Action disabled={!isActive(instance)} run={() => setState(instance, "freeze")}>
        Freeze
      </Action>
      <MoveButton instance={instance} />
      <CopyButton instance={instance} />
      <AskButton
        label="Rename"
        title={`Rename ${current}`}
        {...needsStop}
        fields={{ name: { ...NEW_NAME, initial: current } }}
        command={({ name }) => command`rename ${current} ${name} --project ${project}`}
        submit={({ name }) =>
          change("POST", instanceUrl(instance), { name }).then(() => navigate("instances", project, name))
        }
      />
      <AskButton
        label="Publish"
        title={`Create an image from ${current}`}
        {...needsStop}
        fields={{ alias: { label: "Alias", required: true } }}
        command={({ alias }) => command`publish ${current} --alias ${alias} --project ${project}`}
        submit={({ alias }) =>
          change("POST", apiUrl("/images", { project }), {
            source: { type: "instance", name: current },
            aliases: [{ name: alias }],
          }).then(() => notify(`The image ${alias} was created.`))
        }
      />
      <Action run={() => exportInstance(instance)}>Export</Action>
      <RebuildButton instance={instance} />
      {instance.config["volatile.container.oci"] && <NewVersionButton instance={instance} />}
    </>
  );
}
