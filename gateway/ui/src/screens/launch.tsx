/** The launch form. A dry run after each change shows where the instance would be placed, and why. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Card, Empty, Notice, Page } from "../components/basics";
import { Field } from "../components/dialog";
import { KeyForm } from "../components/key_form";
import { Verdicts } from "../components/verdicts";
import { apiUrl, change, messageOf, post } from "../data/api";
import { command, MACHINE, shortName } from "../data/format";
import { instanceUrl } from "../data/instances";
import { keyGroups, useKeyTables } from "../data/keys";
import { useResource } from "../data/resource";
import { link, navigate } from "../data/route";
import { isClustered, members, useProject } from "../data/session";
import { useStore } from "../data/store";
import type { Config, Image, Named, Placement } from "../data/types";
import { DEFAULT_IMAGE_SERVER, TYPE_CHOICES } from "./images";

const DRY_RUN_DELAY_MS = 300;
const REMOTE = "remote";
const MAIN_KEYS = { cpu: "limits.cpu", memory: "limits.memory", userData: "cloud-init.user-data" };

type Preview = { placement?: Placement; error?: string };

function usePlacementPreview(project: string, target: string, body?: object): Preview {
  const [preview, setPreview] = useState<Preview>({});
  const online = useStore(members)
    .map(({ status }) => status)
    .join();
  useEffect(() => {
    let wanted = true;
    const dryRun = (): Promise<Preview> =>
      post<Placement>(apiUrl("/instances", { project, target, "dry-run": 1 }), body).then(
        (placement) => ({ placement }),
        (error: unknown) => ({ error: messageOf(error) }),
      );
    const timer = setTimeout(
      () => body && void dryRun().then((result) => wanted && setPreview(result)),
      DRY_RUN_DELAY_MS,
    );
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [project, target, online, JSON.stringify(body)]);
  return body ? preview : {};
}

function PreviewCard({ preview: { placement, error } }: { preview: Preview }): JSX.Element {
  return (
    <Card title="Where it would be placed">
      {error && <Notice>{error}</Notice>}
      {placement && !placement.member && <Notice>No member can take this instance.</Notice>}
      {placement && <Verdicts placement={placement} />}
      {!placement && !error && <Empty title="No preview yet">Choose an image to see each member's verdict.</Empty>}
    </Card>
  );
}

function ProfileChoice(props: { all: Named[]; chosen: string[]; onChange: (names: string[]) => void }): JSX.Element {
  const { all, chosen, onChange } = props;
  return (
    <fieldset>
      <legend>Profiles, applied in the order of selection</legend>
      {all.map(({ name }) => (
        <label key={name} class="choice">
          <input
            type="checkbox"
            checked={chosen.includes(name)}
            onChange={() => onChange(chosen.includes(name) ? chosen.filter((one) => one !== name) : [...chosen, name])}
          />
          {name}
        </label>
      ))}
    </fieldset>
  );
}

export function LaunchScreen(): JSX.Element {
  const project = useProject();
  const tables = useKeyTables();
  const images = useResource<Image[]>(apiUrl("/images", { recursion: 1, project }), /^image-/).value;
  const allProfiles = useResource<Named[]>(apiUrl("/profiles", { recursion: 1, project }), /^profile-/).value ?? [];
  const groups = useResource<Named[]>(isClustered() ? apiUrl("/cluster/groups", { recursion: 1 }) : "").value ?? [];
  const [form, setForm] = useState({
    name: "",
    image: "",
    server: DEFAULT_IMAGE_SERVER,
    alias: "",
    type: "container",
    target: "",
  });
  const [profiles, setProfiles] = useState(["default"]);
  const [config, setConfig] = useState<Config>({});
  const [progress, setProgress] = useState({ busy: false, error: "" });
  const bind = (field: keyof typeof form): { value: string; onChange: (value: string) => void } => ({
    value: form[field],
    onChange: (value) => setForm({ ...form, [field]: value }),
  });
  const bindKey = (key: string): ReturnType<typeof bind> => ({
    value: config[key] ?? "",
    onChange: (value) => setConfig({ ...config, [key]: value }),
  });

  const image = form.image || (images && (images[0]?.fingerprint ?? REMOTE));
  const source =
    image === REMOTE
      ? { type: "image", protocol: "simplestreams", server: form.server, alias: form.alias }
      : { type: "image", fingerprint: image };
  const settings = Object.entries(config).filter(([, value]) => value !== "");
  const local = images?.find(({ fingerprint }) => fingerprint === image);
  const type = local?.type ?? form.type;
  const body = { name: form.name, type, profiles, config: Object.fromEntries(settings), source };
  // The preview of a remote image must not contact its server on every keystroke.
  const previewBody = image ? { ...body, name: "", source: image === REMOTE ? { type: "none" } : source } : undefined;
  const preview = usePlacementPreview(project, form.target, isClustered() ? previewBody : undefined);

  const launch = async (event: Event): Promise<void> => {
    event.preventDefault();
    setProgress({ busy: true, error: "" });
    try {
      const operation = await change("POST", apiUrl("/instances", { project, target: form.target }), body);
      const name = form.name || (operation.resources?.instances?.[0]?.replace(/^.*\/|\?.*/g, "") ?? "");
      await change("PUT", instanceUrl({ project, name }, "/state"), { action: "start" }).catch((error: unknown) => {
        throw new Error(`${name} was created, but did not start: ${messageOf(error)}`);
      });
      navigate("instances", project, name);
    } catch (error) {
      setProgress({ busy: false, error: messageOf(error) });
    }
  };
  const alias = local?.aliases[0]?.name;
  const words = [
    command`launch ${image === REMOTE ? `images:${form.alias}` : (alias ?? shortName(image ?? ""))}`,
    ...[
      form.name && command`${form.name}`,
      type === MACHINE ? "--vm" : "",
      form.target && command`--target ${form.target}`,
      command`--project ${project}`,
      ...profiles.map((name) => command`-p ${name}`),
      ...settings.map((pair) => command`-c ${pair.join("=")}`),
    ].map((text) => text.replace(/^covey /, "")),
  ];
  return (
    <Page title="Launch an instance" parent={["Instances", link("instances")]}>
      <div class="columns">
        <form class="card" onSubmit={(event) => void launch(event)}>
          <Field label="Name" hint={`In the project ${project}. Leave empty for a generated name.`} {...bind("name")} />
          <Field
            label="Image"
            {...bind("image")}
            value={image ?? ""}
            choices={[
              ...(images ?? []).map((one): [string, string] => [
                one.fingerprint,
                (one.aliases[0]?.name ?? one.properties.description ?? shortName(one.fingerprint)) +
                  (one.type === MACHINE ? " (virtual machine)" : ""),
              ]),
              [REMOTE, "From an image server…"],
            ]}
          />
          {image === REMOTE && <Field label="Image server" required {...bind("server")} />}
          {image === REMOTE && <Field label="Image alias" hint="For example, debian/12." required {...bind("alias")} />}
          {image === REMOTE && <Field label="Type" choices={TYPE_CHOICES} {...bind("type")} />}
          <ProfileChoice all={allProfiles} chosen={profiles} onChange={setProfiles} />
          <div class="pair">
            <Field
              label="CPUs"
              hint={type === MACHINE ? "Empty means 1." : "Empty means no limit."}
              {...bindKey(MAIN_KEYS.cpu)}
            />
            <Field
              label="Memory"
              hint={type === MACHINE ? "Empty means 1GiB." : "For example, 2GiB."}
              {...bindKey(MAIN_KEYS.memory)}
            />
          </div>
          {isClustered() && (
            <Field
              label="Target"
              {...bind("target")}
              choices={[
                ["", "Automatic"],
                ...members.value.map((one) => one.server_name),
                ...groups.map(({ name }) => `@${name}`),
              ]}
            />
          )}
          <Field label="cloud-init user data" multiline {...bindKey(MAIN_KEYS.userData)} />
          <details>
            <summary>All configuration keys</summary>
            <KeyForm groups={keyGroups(tables, "instance")} config={config} onChange={setConfig} />
          </details>
          <code class="command">{words.filter(Boolean).join(" ")}</code>
          <div class="form-footer">
            {progress.error && <Notice>{progress.error}</Notice>}
            <button class="primary" disabled={progress.busy || !image} aria-busy={progress.busy}>
              Launch
            </button>
          </div>
        </form>
        {isClustered() && <PreviewCard preview={preview} />}
      </div>
    </Page>
  );
}
