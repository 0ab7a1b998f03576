/** One instance: its header, its tabs, and the summary. */
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";

import { Card, Empty, Facts, Loaded, Notice, Page, Status, Tabs, Tags } from "../../components/basics";
import { InlineEditor } from "../../components/editor";
import { Files } from "../../components/files";
import { UsageHistory } from "../../components/history";
import { type Inherited, type InheritedDevices } from "../../components/key_form";
import { Verdicts } from "../../components/verdicts";
import { Writable } from "../../components/writable";
import { apiUrl } from "../../data/api";
import { formatBytes, formatDuration, formatTime, typeName } from "../../data/format";
import { instanceKey, instanceUrl, instances, isActive, markStale } from "../../data/instances";
import { useResource } from "../../data/resource";
import { operates } from "../../data/roles";
import { link, navigate } from "../../data/route";
import { isClustered, isOffline, members } from "../../data/session";
import { useStore } from "../../data/store";
import { tagsOf } from "../../data/tags";
import type { Instance, InstanceState, Placement, Profile, UpdateInstanceRequest } from "../../data/types";
import { addressesOf } from "../../data/usage";
import { PortsCard } from "../network/exposures";
import { useShouldRun } from "../warnings";
import { BackupsTab, ReplicasTab, SnapshotsTab } from "./copies";
import { DevicesCard } from "./devices";
import { ImportNotesCard } from "./import";
import { Logs } from "./logs";
import { ManageActions } from "./manage";
import { MoveProgress } from "./move";
import { PowerActions, SavedMemory } from "./power";
import { ProtectionCard } from "./protect";
import { ResourcesCard } from "./resources";
import { MachineScreen } from "./screen";
import { Console, Shell } from "./terminal";

const TABS = [
  "Summary",
  "Terminal",
  "Console",
  "Screen",
  "Files",
  "Logs",
  "Snapshots",
  "Backups",
  "Replicas",
  "Configuration",
];
const TAB_IDS = { Snapshots: "snapshot-list" };
/** These tabs enter the instance, which needs its member and the role operator. */
const ENTER = ["terminal", "console", "screen", "files", "logs"];
const STATE_POLL_MS = 3000;

function Details({ instance }: { instance: Instance }): JSX.Element {
  const url = isOffline(instance.location) ? "" : instanceUrl(instance, "/state");
  const { value: state, error } = useResource<InstanceState>(
    url,
    /^instance-(?!deleted|renamed)/,
    isActive(instance) ? STATE_POLL_MS : 0,
  );
  const { project, name } = instance;
  // Its member may have died, which causes no event.
  useEffect(() => void (error && markStale({ project, name })), [error, project, name]);
  const live = isActive(instance) && !error ? state : undefined;
  const limits = Object.entries(instance.expanded_config).filter(([key]) => /^limits\.(?!(cpu|memory)$)/.test(key));
  const diskBytes = state?.disk?.root?.usage ?? 0;
  const diskAge = state?.disk?.root?.age_seconds ?? 0;
  const application: [string, JSX.Element | string][] = [];
  if (live?.health) {
    application.push([
      "Health",
      <>
        <Status text={live.health} />
        <small>{live.health_detail}</small>
      </>,
    ]);
  }
  if (!live && state?.exit_status !== undefined) {
    application.push(["Exit status", `${state.exit_status}`]);
  }
  return (
    <Card title="Details" actions={<ManageActions instance={instance} />}>
      <Facts
        rows={[
          ["Description", instance.description],
          ["Tags", tagsOf(instance).length > 0 && <Tags names={tagsOf(instance)} />],
          ["Type", instance.type && typeName(instance.type)],
          ["Project", instance.project],
          ["Member", isClustered() && <a href={link("cluster", "members", instance.location)}>{instance.location}</a>],
          ["Addresses", live && addressesOf(live).length > 0 && <Tags names={addressesOf(live)} />],
          ...application,
          ["Image", instance.config["image.description"]],
          ["Profiles", instance.profiles.length > 0 && <Tags names={instance.profiles} />],
          ["Other limits", limits.length > 0 && <Tags names={limits.map((pair) => pair.join("="))} />],
          ["Memory in use", live?.memory && formatBytes(live.memory.usage)],
          [
            "Disk space in use",
            diskBytes > 0 && formatBytes(diskBytes) + (diskAge > 0 ? ` (${formatDuration(diskAge)} ago)` : ""),
          ],
          ["Processes", live?.processes === -1 ? "Unknown: no guest agent runs" : live?.processes],
          // A placeholder has no creation time.
          ["Created", Date.parse(instance.created_at) > 0 && formatTime(instance.created_at)],
        ]}
      />
    </Card>
  );
}

function Summary({ instance }: { instance: Instance }): JSX.Element {
  const placement = useResource<Placement>(isClustered() ? instanceUrl(instance, "/placement") : "");
  return (
    <>
      <ImportNotesCard instance={instance} />
      <Details instance={instance} />
      <ResourcesCard instance={instance} />
      <PortsCard project={instance.project} instance={instance.name} />
      <ProtectionCard instance={instance} />
      <DevicesCard instance={instance} />
      <UsageHistory url={(range) => instanceUrl(instance, "/history", { range })} />
      {isClustered() && (
        <Card title="Why it is on this member">
          <Loaded from={placement}>{(value) => <Verdicts placement={value} />}</Loaded>
        </Card>
      )}
    </>
  );
}

function Configuration({ instance }: { instance: Instance }): JSX.Element {
  const profiles = useResource<Profile[]>(
    apiUrl("/profiles", { recursion: 1, project: instance.project }),
    /^profile-/,
  );
  const inherited: Inherited = {};
  const inheritedDevices: InheritedDevices = {};
  for (const profile of instance.profiles) {
    const { config = {}, devices = {} } = profiles.value?.find(({ name }) => name === profile) ?? {};
    Object.entries(config).forEach(([key, value]) => (inherited[key] = { value, profile }));
    Object.entries(devices).forEach(([name, options]) => (inheritedDevices[name] = { options, profile }));
  }
  return (
    <InlineEditor<UpdateInstanceRequest>
      title="Configuration"
      url={instanceUrl(instance)}
      entity="instance"
      project={instance.project}
      inherited={inherited}
      inheritedDevices={inheritedDevices}
      fields={["description", "architecture", "profiles", "ephemeral", "config", "devices"]}
    />
  );
}

function TabContent({ instance, tab, path }: { instance: Instance; tab: string; path: string[] }): JSX.Element | null {
  if (ENTER.includes(tab) && !operates(instance.project)) {
    return <Notice>This needs the role operator in project {instance.project}.</Notice>;
  }
  if (ENTER.includes(tab) && isOffline(instance.location)) {
    return null;
  }
  switch (tab) {
    case "terminal":
      return <Shell instance={instance} />;
    case "console":
      return <Console instance={instance} />;
    case "screen":
      return <MachineScreen instance={instance} />;
    case "files":
      return (
        <Files
          fileUrl={(file) => instanceUrl(instance, "/files", { path: file })}
          base={["instances", instance.project, instance.name, "files"]}
          directory={path}
        />
      );
    case "logs":
      return <Logs instance={instance} />;
    case "snapshots": // Links and scripts from version 0.2 expect backups and replicas at this address too.
      return (
        <>
          <SnapshotsTab instance={instance} />
          <BackupsTab instance={instance} />
          {isClustered() && <ReplicasTab instance={instance} />}
        </>
      );
    case TAB_IDS.Snapshots:
      return <SnapshotsTab instance={instance} />;
    case "backups":
      return <BackupsTab instance={instance} />;
    case "replicas":
      return <ReplicasTab instance={instance} />;
    case "configuration":
      return <Configuration instance={instance} />;
    default:
      return <Summary instance={instance} />;
  }
}

export function InstanceScreen(props: { project: string; name: string; path: string[] }): JSX.Element {
  const { project, name } = props;
  const [tab = "summary", ...path] = props.path;
  const all = useStore(instances);
  useStore(members);
  const instance = all.value?.get(instanceKey({ project, name }));
  const shouldRun = useShouldRun(instance);
  const parent: [string, string] = ["Instances", link("instances")];
  if (!instance) {
    return (
      <Page title={name} parent={parent}>
        <Loaded from={all}>
          {() => (
            <Empty title="Instance not found">It may have been renamed, moved to another project or deleted.</Empty>
          )}
        </Loaded>
      </Page>
    );
  }
  const offline = isOffline(instance.location);
  const writable = operates(project);
  const tabs = TABS.filter(
    (one) =>
      (one !== "Screen" || instance.type === "virtual-machine") &&
      (one !== "Replicas" || isClustered()) &&
      (writable || !ENTER.includes(one.toLowerCase())),
  );
  return (
    <Writable value={writable}>
      <Page
        title={name}
        parent={parent}
        badge={<Status text={offline ? "Offline" : instance.status} />}
        actions={<PowerActions targets={[instance]} shouldRun={shouldRun} deleted={() => navigate("instances")} />}
      >
        {offline && (
          <Notice>Its member {instance.location} is offline, so the state of this instance is unknown.</Notice>
        )}
        {!offline && instance.status === "Error" && (
          <Notice>
            Its state is unknown{isClustered() && `: its member ${instance.location} may be unreachable`}.
          </Notice>
        )}
        <MoveProgress instance={instance} />
        <SavedMemory instance={instance} />
        <Tabs base={["instances", project, name]} names={tabs} ids={TAB_IDS} current={tab} />
        <TabContent key={instanceKey(instance)} instance={instance} tab={tab} path={path} />
      </Page>
    </Writable>
  );
}
