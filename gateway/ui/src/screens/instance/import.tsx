/** Creating an instance from a backup, a disk or an OVA. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { NAME_WORDS } from "../../components/collection";
import { Dialog, Field, type FieldSpec, openDialog } from "../../components/dialog";
import { apiUrl, change, createdInstance } from "../../data/api";
import { navigate } from "../../data/route";
import { isClustered, members, useProject } from "../../data/session";
import { useStore } from "../../data/store";
import { takesDisks, usePools } from "../../data/volumes";

/** Empty options mean those in the backup. Shows the new instance. */
export async function importInstance(
  project: string,
  archive: Blob,
  { name, pool = "", target }: { name: string; pool?: string; target?: string },
): Promise<void> {
  if (/[^ -~]/.test(name)) {
    throw new Error("The name may contain only letters, digits and hyphens"); // a header cannot carry the others
  }
  const headers = { "X-LXD-name": name, "X-LXD-pool": pool };
  const operation = await change("POST", apiUrl("/instances", { project, target }), archive, headers);
  navigate("instances", project, name || createdInstance(operation));
  const notes = (operation.metadata?.notes ?? []) as string[];
  if (notes.length > 0) {
    openDialog(
      <Dialog title="The machine is imported">
        {notes.map((note) => (
          <p key={note}>{note}</p>
        ))}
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
  const [options, setOptions] = useState({ name: "", pool: "", target: "" });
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
      {memberField && (
        <Field {...memberField} value={options.target} onChange={(target) => setOptions({ ...options, target })} />
      )}
    </Dialog>
  );
}

export function ImportButton(): JSX.Element {
  return <button onClick={() => openDialog(<ImportDialog />)}>Import</button>;
}
