/** The launch form. A dry run after each change shows where the instance would be placed, and why. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { DiskSize, MemorySize } from "../../components/amounts";
import { Card, Empty, Loaded, Notice, Page } from "../../components/basics";
import { Field, type FieldSpec } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { useFormError } from "../../components/form_errors";
import { KeyForm } from "../../components/key_form";
import { Verdicts } from "../../components/verdicts";
import { apiUrl, messageOf, post } from "../../data/api";
import { MACHINE, command, shellWord } from "../../data/format";
import { keyGroups, useKeyTables, withValue } from "../../data/keys";
import { useResource } from "../../data/resource";
import { link, navigate, route } from "../../data/route";
import { maskAssignment } from "../../data/secrets";
import { isClustered, members, useProject } from "../../data/session";
import { useStore } from "../../data/store";
import type {
  ClusterGroup,
  Config,
  CreateInstanceRequest,
  Devices,
  Image,
  Input,
  Network,
  Placement,
  Profile,
} from "../../data/types";
import { useUnsaved } from "../../data/unsaved";
import { takesDisks, usePools, useVolumes } from "../../data/volumes";
import { BOOTS_FIRST } from "../instance/devices";
import { create, optionWords, withOptions } from "./creation";
import { NO_OPTIONS, OptionFields } from "./options";
import { NO_SOURCE, SourceFields, sourceOf } from "./source";

const DRY_RUN_DELAY_MS = 300;
const MAIN_KEYS = { cpu: "limits.cpu", memory: "limits.memory", userData: "cloud-init.user-data" };

type Preview = { placement?: Placement; error?: string };

function usePlacementPreview(project: string, target: string, body?: Input<CreateInstanceRequest>): Preview {
  const [preview, setPreview] = useState<Preview>({});
  const online = useStore(members)
    .map(({ status }) => status)
    .join();
  const text = JSON.stringify(body);
  useEffect(() => {
    let wanted = true;
    const dryRun = (): Promise<Preview> =>
      post<Placement, CreateInstanceRequest>(
        apiUrl("/instances", { project, target, "dry-run": 1 }),
        JSON.parse(text) as object,
      ).then(
        (placement) => ({ placement }),
        (error: unknown) => ({ error: messageOf(error) }),
      );
    const timer = setTimeout(
      () => text && void dryRun().then((result) => wanted && setPreview(result)),
      DRY_RUN_DELAY_MS,
    );
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [project, target, online, text]);
  return body ? preview : {};
}

function PreviewCard({ preview: { placement, error } }: { preview: Preview }): JSX.Element {
  return (
    <Card title="Where it would be placed">
      {placement && !placement.member && <Notice>No member can take this instance.</Notice>}
      {placement && <Verdicts placement={placement} />}
      {!placement && <Empty title="No preview yet">{error ? "Correct the form first." : "Choose an image."}</Empty>}
    </Card>
  );
}

function ProfileChoice(props: { all: Profile[]; chosen: string[]; onChange: (names: string[]) => void }): JSX.Element {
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

function inheritedDevices(profiles: Profile[]): [string, Config][] {
  return Object.entries(Object.assign({}, ...profiles.map((one) => one.devices)) as Devices);
}

function rootOf(profiles: Profile[]): [string, Config] | undefined {
  return inheritedDevices(profiles).find(([, one]) => one.type === "disk" && one.path === "/");
}

/** The devices that override those of the profiles. The last profile with a device of the kind provides the rest. */
function devicesOf(form: Record<"pool" | "size" | "network", string>, profiles: Profile[]): Devices {
  const [rootName = "root", root] = rootOf(profiles) ?? [];
  const [nicName = "eth0"] = inheritedDevices(profiles).find(([, one]) => one.type === "nic") ?? [];
  const { pool, size, network } = form;
  return {
    ...((pool || size) && {
      [rootName]: { type: "disk", path: "/", ...root, ...(pool && { pool }), ...(size && { size }) },
    }),
    ...(network && { [nicName]: { type: "nic", network } }),
  };
}

/** The drive for an ISO image that is named POOL/NAME. */
function mediumOf(id: string): Config | undefined {
  const [pool, source] = id.split("/");
  return pool && source ? { pool, source, ...BOOTS_FIRST } : undefined;
}

function useList<T>(project: string, path: string, actions?: RegExp): T[] | undefined {
  return useResource<T[]>(path && apiUrl(path, { recursion: 1, project }), actions).value;
}

export function LaunchScreen(): JSX.Element {
  const project = useProject();
  const tables = useKeyTables();
  const images = useList<Image>(project, "/images", /^image-/);
  const allProfiles = useList<Profile>(project, "/profiles", /^profile-/) ?? [];
  const pools = usePools().filter(takesDisks);
  const networks = useList<Network>(project, "/networks", /^network-/)?.filter(({ managed }) => managed) ?? [];
  const groups = useList<ClusterGroup>(project, isClustered() ? "/cluster/groups" : "") ?? [];
  const volumes = useVolumes(project).value ?? [];
  const [form, setForm] = useState({ name: "", target: "", pool: "", size: "", network: "" });
  const [choice, setChoice] = useState(NO_SOURCE);
  const [profiles, setProfiles] = useState(["default"]);
  const [config, setConfig] = useState<Config>({});
  const [options, setOptions] = useState(NO_OPTIONS);
  const [progress, setProgress] = useState({ busy: false, error: "" });
  const bind = (field: keyof typeof form): { value: string; onChange: (value: string) => void } => ({
    value: form[field],
    onChange: (value) => setForm({ ...form, [field]: value }),
  });
  const bindKey = (key: string): ReturnType<typeof bind> & { names: string[] } => ({
    names: [key],
    value: config[key] ?? "",
    onChange: (value) => setConfig(withValue(config, key, value)),
  });

  const { type, ...source } = sourceOf(choice, images ?? []);
  const chosenProfiles = profiles.flatMap((name) => allProfiles.filter((one) => one.name === name));
  const isEmpty = source.word === "--empty";
  const medium = isEmpty ? mediumOf(choice.medium) : undefined;
  const devices = { ...devicesOf(form, chosenProfiles), ...(medium && { cd: { type: "disk", ...medium } }) };
  const body = { type, profiles, config, devices };
  const inheritedValue = (key: string): string | undefined =>
    chosenProfiles
      .map((one) => one.config[key])
      .filter(Boolean)
      .at(-1);
  const rootPool = form.pool || (rootOf(chosenProfiles)?.[1].pool ?? "");
  const previewBody = images && { ...body, source: source.localRequest }; // on a single server, only for its errors
  const preview = usePlacementPreview(project, form.target, previewBody);
  const [withErrors, generalError] = useFormError(progress.error || (preview.error ?? ""));
  useUnsaved(!progress.busy && (form.name !== "" || Object.keys(config).length > 0 || optionWords(options).length > 0));

  const launch = async (event: Event): Promise<void> => {
    event.preventDefault();
    setProgress({ busy: true, error: "" });
    try {
      const { disks, ...extended } = await withOptions(body, options, { project, rootPool });
      const request = { ...body, ...extended, name: form.name, source: source.request };
      const starts = !isEmpty || medium !== undefined;
      const name = await create({ project, target: form.target, request, options, disks, starts });
      if (route.value[0] === "launch") {
        navigate("instances", project, name, medium ? "screen" : "summary");
      }
    } catch (error) {
      setProgress({ busy: false, error: messageOf(error) });
      if (route.value[0] !== "launch") {
        notify(messageOf(error), "bad");
      }
    }
  };
  const words = [
    command`${isEmpty ? "init" : "launch"} ${source.word}`,
    ...[
      form.name && command`${form.name}`,
      type === MACHINE ? "--vm" : "",
      form.target && command`--target ${form.target}`,
      form.pool && command`-s ${form.pool}`,
      form.size && command`-d ${`root,size=${form.size}`}`,
      form.network && command`-n ${form.network}`,
      command`--project ${project}`,
      ...(profiles.length > 0 ? profiles.map((name) => command`-p ${name}`) : ["--no-profiles"]),
      ...Object.entries(config).map((pair) => command`-c ${maskAssignment(pair.join("="))}`),
      ...optionWords(options),
    ].map((text) => text.replace(/^covey /, "")),
  ];
  if (medium) {
    const name = form.name || "NAME";
    words.push(
      "&& " + command`config device add ${name} cd disk --project ${project}`,
      ...Object.entries(medium).map((pair) => shellWord(pair.join("="))),
      "&& " + command`start ${name} --project ${project}`,
    );
  }
  const fromProfiles = (list: { name: string }[]): FieldSpec["choices"] => [
    ["", "As in the profiles"],
    ...list.map(({ name }) => name),
  ];
  const fields = (
    <>
      <Field
        label="Name"
        hint={`In the project ${project}. Leave empty for a generated name.`}
        names={["instance name", "already exists"]}
        {...bind("name")}
      />
      {images && (
        <SourceFields project={project} images={images} volumes={volumes} choice={choice} onChange={setChoice} />
      )}
      <ProfileChoice all={allProfiles} chosen={profiles} onChange={setProfiles} />
      <div class="pair">
        <Field
          label="CPUs"
          placeholder={inheritedValue(MAIN_KEYS.cpu) ?? (type === MACHINE ? "1" : "No limit")}
          {...bindKey(MAIN_KEYS.cpu)}
        />
        <Field
          label="Memory"
          control={MemorySize}
          placeholder={inheritedValue(MAIN_KEYS.memory) ?? (type === MACHINE ? "1GiB" : "No limit")}
          {...bindKey(MAIN_KEYS.memory)}
        />
        <Field
          label="Disk size"
          control={DiskSize}
          placeholder={rootOf(chosenProfiles)?.[1].size ?? "Default"}
          names={["size"]}
          {...bind("size")}
        />
        <Field label="Pool" choices={fromProfiles(pools)} {...bind("pool")} />
        <Field label="Network" choices={fromProfiles(networks)} {...bind("network")} />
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
      </div>
      <OptionFields options={options} volumes={volumes} onChange={setOptions} />
      <Field label="cloud-init user data" multiline {...bindKey(MAIN_KEYS.userData)} />
      <details>
        <summary>All configuration keys</summary>
        <Loaded from={tables}>
          {(known) => (
            <KeyForm
              omitted={Object.values(MAIN_KEYS)}
              groups={keyGroups(known, "instance")}
              config={config}
              onChange={setConfig}
            />
          )}
        </Loaded>
      </details>
    </>
  );
  return (
    <Page title="Launch an instance" parent={["Instances", link("instances")]}>
      <div class="columns">
        <form
          class="card"
          onSubmit={(event) => void launch(event)}
          onInput={() => progress.error && setProgress({ busy: false, error: "" })}
        >
          {withErrors(fields)}
          <code class="command">{words.filter(Boolean).join(" ")}</code>
          <div class="form-footer">
            {generalError && <Notice>{generalError}</Notice>}
            <button class="primary" disabled={progress.busy || !images} aria-busy={progress.busy}>
              Launch
            </button>
          </div>
        </form>
        {isClustered() && <PreviewCard preview={preview} />}
      </div>
    </Page>
  );
}
