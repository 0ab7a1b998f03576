/** Changes to a whole instance, other than starting and stopping it. */
import type { JSX } from "preact";

import { AskButton } from "../../components/dialog";
import { Action, notify } from "../../components/feedback";
import { apiUrl, change, segments, update } from "../../data/api";
import { command } from "../../data/format";
import { instanceUrl, isActive } from "../../data/instances";
import { useResource } from "../../data/resource";
import { navigate } from "../../data/route";
import { TAGS_KEY, formatTags, parseTags, tagsOf } from "../../data/tags";
import type {
  CreateImageRequest,
  CreateInstanceBackupRequest,
  Image,
  Instance,
  RebuildInstanceRequest,
  RenameInstanceRequest,
  UpdateInstanceRequest,
} from "../../data/types";
import { imageChoices } from "../images";
import { CopyButton, NEW_NAME } from "./copy";
import { MoveButton } from "./move";
import { setState } from "./power";
import { withKey } from "./resources";
import { NewVersionButton } from "./version";

const EXPORT_KEPT_MS = 24 * 3600 * 1000;

interface Props {
  instance: Instance;
}

function isStopped({ status }: Instance): boolean {
  return status === "Stopped";
}

function isApplication({ config }: Instance): boolean {
  return Boolean(config["volatile.container.oci"]);
}

function RebuildButton({ instance }: Props): JSX.Element {
  const { name, project, type } = instance;
  const images = useResource<Image[]>(apiUrl("/images", { recursion: 1, project }), /^image-/).value ?? [];
  const suitable = images.filter((image) => image.type === type);
  const own = suitable.find(({ fingerprint }) => fingerprint === instance.config["volatile.base_image"]);
  return (
    <AskButton
      label="Rebuild"
      title={`Rebuild ${name}?`}
      danger
      disabled={!isStopped(instance) || suitable.length === 0}
      tooltip={isStopped(instance) ? "Needs an image of this type in the project." : "Stop the instance first."}
      text="Its root disk is replaced with the image. Settings, addresses and attached volumes stay."
      fields={{
        fingerprint: {
          label: "Image",
          required: true,
          initial: own?.fingerprint ?? "",
          choices: [["", "Choose…"], ...imageChoices(suitable)],
        },
      }}
      submit={({ fingerprint }) =>
        change<RebuildInstanceRequest>("POST", instanceUrl(instance, "/rebuild"), {
          source: { type: "image", fingerprint },
        })
      }
    />
  );
}

function TagsButton({ instance }: Props): JSX.Element {
  const { name, project, config } = instance;
  const shown = formatTags(tagsOf(instance));
  const isInherited = shown !== "" && !config[TAGS_KEY];
  const save = (value: string): Promise<unknown> =>
    update<Instance, UpdateInstanceRequest>(instanceUrl(instance), (stored) => {
      if (formatTags(tagsOf(stored)) !== shown) {
        throw new Error("Not saved: the tags were changed while this dialog was open. Open it again.");
      }
      return { ...stored, config: withKey(stored.config, TAGS_KEY, value) };
    });
  return (
    <AskButton
      label="Tags"
      title={`Tags of ${name}`}
      button="Save"
      text={
        isInherited ? "These tags come from a profile. Other tags replace them; without any, they stay." : undefined
      }
      fields={{
        tags: {
          label: "Tags",
          hint: "Separate them with spaces.",
          initial: tagsOf(instance).join(" "),
          names: [TAGS_KEY],
        },
      }}
      command={({ tags }) =>
        command`config set ${name} ${`${TAGS_KEY}=${formatTags(parseTags(tags))}`} --project ${project}`
      }
      submit={async ({ tags }) => formatTags(parseTags(tags)) !== shown && save(formatTags(parseTags(tags)))}
    />
  );
}

async function exportInstance(instance: Instance): Promise<void> {
  const name = `export-${new Date().toISOString().replace(/[-:]|\..*/g, "")}`;
  const expiry = new Date(Date.now() + EXPORT_KEPT_MS).toISOString();
  await change<CreateInstanceBackupRequest>("POST", instanceUrl(instance, "/backups"), { name, expires_at: expiry });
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
      <TagsButton instance={instance} />
      <MoveButton instance={instance} />
      <CopyButton instance={instance} />
      <AskButton
        label="Rename"
        title={`Rename ${current}`}
        {...needsStop}
        fields={{ name: { ...NEW_NAME, initial: current } }}
        command={({ name }) => command`rename ${current} ${name} --project ${project}`}
        submit={({ name }) =>
          change<RenameInstanceRequest>("POST", instanceUrl(instance), { name }).then(() =>
            navigate("instances", project, name),
          )
        }
      />
      <AskButton
        label="Create image"
        title={`Create an image from ${current}`}
        {...needsStop}
        fields={{ alias: { label: "Alias", required: true } }}
        command={({ alias }) => command`publish ${current} --alias ${alias} --project ${project}`}
        submit={({ alias }) =>
          change<CreateImageRequest>("POST", apiUrl("/images", { project }), {
            source: { type: "instance", name: current },
            aliases: [{ name: alias }],
          }).then(() => notify(`The image ${alias} was created.`))
        }
      />
      <Action run={() => exportInstance(instance)}>Export</Action>
      <RebuildButton instance={instance} />
      {isApplication(instance) && <NewVersionButton instance={instance} />}
    </>
  );
}
