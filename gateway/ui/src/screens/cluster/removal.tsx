/** Removes a member, or gives up one object of a lost member. Both show the server's plan before their question. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Advice, HostIsOff } from "../../components/advice";
import { Notice, Table } from "../../components/basics";
import { Dialog, DialogButton, Field } from "../../components/dialog";
import { notify } from "../../components/feedback";
import { apiUrl, change, segments } from "../../data/api";
import { command, plural } from "../../data/format";
import { markStale } from "../../data/instances";
import { usePreview } from "../../data/preview";
import { type Resource, useResource } from "../../data/resource";
import { navigate, route } from "../../data/route";
import { isOffline, members } from "../../data/session";
import { useStore } from "../../data/store";
import type { GiveUpRequest, GiveUpResponse, RemovalObject, RemovalPlan } from "../../data/types";
import { Remedies } from "../remedies/remedies";

const PLAN_POLL_MS = 10_000;
const ROWS_PER_PAGE = 50;
const OUTCOMES: Record<string, [text: string, tone: string]> = {
  moves: ["Moves to another member with all its data", "good"],
  "fails-over": ["Continues from a replica", "warn"],
  deleted: ["Is deleted from the cluster", "bad"],
  "lost-copy": ["Is a -lost copy, and is deleted with the member", ""],
  blocks: ["Prevents the removal", "bad"],
};

function Notes({ notes }: { notes: string[] }): JSX.Element {
  return (
    <>
      {notes.map((note) => (
        <Notice key={note} tone="warn">
          {note}.
        </Notice>
      ))}
    </>
  );
}

function Fate({ object }: { object: RemovalObject }): JSX.Element {
  const { name, project, outcome, advice, lost_copy: isLostCopy } = object;
  const [text, tone] = OUTCOMES[isLostCopy && outcome === "deleted" ? "lost-copy" : outcome] ?? [outcome, ""];
  return (
    <div class="conditions">
      <strong>
        {name.includes("/") ? "Volume" : "Instance"} {name}
        {project !== "default" && ` of project ${project}`}
      </strong>
      <span class={`status wraps ${tone}`}>{text}</span>
      {advice && (
        <small>
          <Advice text={advice} />
        </small>
      )}
    </div>
  );
}

function Plan({ plan: { value, error } }: { plan: Resource<RemovalPlan> }): JSX.Element {
  if (error) {
    // A cluster that an upgrade blocks has no plan.
    return (
      <Notice>
        The plan is not available: {error}. The member's instances and custom volumes are deleted, unless they are
        replicated or on shared storage.
      </Notice>
    );
  }
  return value ? (
    <>
      <Table
        rows={value.objects}
        pageSize={ROWS_PER_PAGE}
        empty={["Nothing is left on this member", "It has no instances and no custom volumes."]}
        columns={[["What happens to its instances and volumes", (object) => <Fate object={object} />]]}
        actions={({ actions, advice }) => <Remedies actions={actions} advice={advice} />}
      />
      <Notes notes={value.notes} />
    </>
  ) : (
    <p class="loading">Reading the plan…</p>
  );
}

function RemovalDialog({ name }: { name: string }): JSX.Element {
  useStore(members);
  // The question must not change under the reader if the member fails or returns meanwhile.
  const [force] = useState(isOffline(name));
  const [typed, setTyped] = useState("");
  const path = segments`/cluster/members/${name}`;
  const plan = useResource<RemovalPlan>(force ? apiUrl(`${path}/removal`) : "", /^(instance|storage)-/, PLAN_POLL_MS);
  const count = (outcome: string): number => plan.value?.objects.filter((one) => one.outcome === outcome).length ?? 0;
  const isBack = force && !isOffline(name);
  const submit = async (): Promise<void> => {
    if (typed.trim() !== name) {
      throw new Error(`The confirmation must be “${name}”`);
    }
    await change("DELETE", apiUrl(path, force ? { force: 1, host_is_off: 1 } : {}));
    markStale();
    notify(`${name} was removed.`);
    if (route.value[0] === "cluster") {
      navigate("cluster");
    }
  };
  return (
    <Dialog
      title={`Remove ${name} ${force ? "by force" : "from the cluster"}?`}
      button="Remove"
      danger
      wide={force}
      incomplete={isBack || (force && !plan.error && (!plan.value || count("blocks") > 0))}
      command={command`cluster remove ${name}` + (force ? " --force --host-is-off" : "")}
      submit={submit}
    >
      {isBack && <Notice tone="good">{name} is online again, so it is not removed by force.</Notice>}
      {!force && <p>Move or delete its instances and volumes first.</p>}
      {force && !isBack && (
        <>
          <Plan plan={plan} />
          {count("deleted") > 0 && <Notice>The removal deletes {plural(count("deleted"), "object")}.</Notice>}
          <p>
            Use forced removal only for a member that is permanently lost. Images that no other member has are deleted.
            The host keeps the data on its disks, but can join again only as a new, empty member.
          </p>
          <HostIsOff member={name} />
        </>
      )}
      <Field label="Type the member's name" names={["confirmation"]} required value={typed} onChange={setTyped} />
    </Dialog>
  );
}

export function RemoveButton({ name, label = "Remove" }: { name: string; label?: string }): JSX.Element {
  return (
    <DialogButton label={label}>
      <RemovalDialog name={name} />
    </DialogButton>
  );
}

interface LostObject {
  member: string;
  project: string;
  /** The name of an instance, or POOL/VOLUME. */
  object: string;
}

function GiveUpDialog({ member, project, object }: LostObject): JSX.Element {
  const url = apiUrl(segments`/cluster/members/${member}/give-up`, { project });
  const request = { object, host_is_off: true };
  const { value, error } = usePreview<GiveUpResponse, GiveUpRequest>(url, request);
  return (
    <Dialog
      title={`Give ${object} up?`}
      button="Give up"
      danger
      incomplete={!value}
      command={command`cluster give-up ${member} ${object} --project ${project} --host-is-off`}
      submit={() => change<GiveUpRequest>("POST", url, request).then(() => notify(`${object} was given up.`))}
    >
      <p>{object} is deleted from the cluster, and its name becomes free. Its backups in targets stay.</p>
      {error && <Notice>{error}</Notice>}
      {!error && !value && <p class="loading">Reading the plan…</p>}
      {value && <Notes notes={value.notes} />}
      {value && <HostIsOff member={member} />}
    </Dialog>
  );
}

export function GiveUpButton(props: LostObject): JSX.Element {
  return (
    <DialogButton label="Give up">
      <GiveUpDialog {...props} />
    </DialogButton>
  );
}
