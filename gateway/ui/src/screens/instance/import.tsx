/** Creating an instance from a backup, a disk or an OVA. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Card, Notice } from "../../components/basics";
import { NAME_WORDS } from "../../components/collection";
import { Dialog, Field, type FieldSpec, openDialog } from "../../components/dialog";
import { apiUrl, change, createdInstance } from "../../data/api";
import { navigate } from "../../data/route";
import { isClustered, members, useProject } from "../../data/session";
import { useStore } from "../../data/store";
import type { Instance } from "../../data/types";
import { takesDisks, usePools } from "../../data/volumes";

const NOTES_KEY = "user.import.notes";

function Notes({ notes }: { notes: string[] }): JSX.Element {
  return (
    <>
      {notes.map((note) =>
        note.startsWith("Warning: ") ? (
          <Notice key={note} tone="warn">
            {note}
          </Notice>
        ) : (
          <p key={note}>{note}</p>
        ),
      )}
    </>
  );
}

/** How an instance from another hypervisor differs from its original, whichever client has imported it. */
export function ImportNotesCard({ instance }: { instance: Instance }): JSX.Element | null {
  const text = instance.config[NOTES_KEY];
  if (!text) {
    return null;
  }
  return (
    <Card title="Notes of the import">
      <Notes notes={text.split("\n")} />
      <small>To dismiss these notes, remove the key {NOTES_KEY} from the configuration.</small>
    </Card>
  );
}

/** Empty options mean those in the backup. Shows the new instance. */
export async function importInstance(
  project: string,
  archive: Blob,
  { name, pool = "", target, shares }: { name: string; pool?: string; target?: string; shares?: string },
): Promise<void> {
  if (/[^ -~]/.test(name)) {
    throw new Error("The name may contain only letters, digits and hyphens"); // a header cannot carry the others
  }
  const headers = { "X-LXD-name": name, "X-LXD-pool": pool };
  const url = apiUrl("/instances", { project, target, share_volumes: shares });
  const operation = await change("POST", url, archive, headers);
  navigate("instances", project, name || createdInstance(operation));
  const notes = (operation.metadata?.notes ?? []) as string[];
  if (notes.length > 0) {
    openDialog(
      <Dialog title="The instance is imported">
        <Notes notes={notes} />
      </Dialog>,
    );
  }
}

/** An instance must be on the member that has its volumes. A standalone server has no such field. */
export function useMemberField(initial = ""): FieldSpec | undefined {
  const names = useStore(members).map(({ server_name }) => server_name);
  return isClustered()
    ? { label: "Member", initial, choices: [["", "The one that serves this page"], ...names] }
    : undefined;
}

function ImportDialog(): JSX.Element {
  const project = useProject();
  const pools = usePools().filter(takesDisks);
  const [file, setFile] = useState<File>();
  const [options, setOptions] = useState({ name: "", pool: "", target: "", shares: "" });
  const memberField = useMemberField();
  return (
    <Dialog
      title={`Import an instance into ${project}`}
      button="Import"
      submit={() => importInstance(project, file ?? new Blob(), options)}
    >
      <label class="field">
        <span>File</span>
        <input type="file" aria-label="File" required onChange={(event) => setFile(event.currentTarget.files?.[0])} />
        <small>
          A backup, also of Proxmox VE, or a virtual machine as an OVA or as a raw, qcow2, VMDK, VHDX or VDI disk.
        </small>
      </label>
      <Field
        label="Name"
        hint="Empty means the name in the file, or else a random one."
        names={NAME_WORDS}
        value={options.name}
        onChange={(name) => setOptions({ ...options, name })}
      />
      <Field
        label="Pool"
        choices={[["", "As in the backup, or the default"], ...pools.map((pool) => pool.name)]}
        value={options.pool}
        onChange={(pool) => setOptions({ ...options, pool })}
      />
      <Field
        label="Volumes of other instances"
        hint="A disk whose volume the file lacks attaches the existing volume of that name."
        choices={[
          ["", "Refuse one that another instance owns"],
          ["true", "Share it with that instance"],
        ]}
        value={options.shares}
        onChange={(shares) => setOptions({ ...options, shares })}
      />
      {memberField && (
        <Field {...memberField} value={options.target} onChange={(target) => setOptions({ ...options, target })} />
      )}
    </Dialog>
  );
}

export function ImportButton(): JSX.Element {
  return <button onClick={() => openDialog(<ImportDialog />)}>Import</button>;
}
