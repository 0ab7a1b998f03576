/** An instance's devices, with pickers that attach volumes and ISO images. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { DiskSize } from "../../components/amounts";
import { Card, Notice, Table } from "../../components/basics";
import { NAME_FIELD } from "../../components/collection";
import { AskButton, Dialog, DialogButton, Field } from "../../components/dialog";
import { describeDevice } from "../../components/key_form";
import { NO_OR_YES } from "../../components/list_form";
import { change, messageOf, undoCreations, update } from "../../data/api";
import { MACHINE, plural } from "../../data/format";
import { instanceUrl } from "../../data/instances";
import { type Resource } from "../../data/resource";
import type { Config, CreateStorageVolumeRequest, Instance, UpdateInstanceRequest } from "../../data/types";
import {
  CONTENT_TYPES,
  type PoolVolume,
  attachesVolume,
  isAttachedBy,
  isSharedDriver,
  isUsableOn,
  memberOf,
  takesDisks,
  usePools,
  useVolumes,
  volumeChoices,
  volumeId,
  volumeUrl,
  volumesUrl,
} from "../../data/volumes";

/** A volume's ID has a slash. */
const NEW_VOLUME = "new";
/** The name of a machine's drive is part of a serial number of limited length. */
const DEVICE_NAME_MAX = 16;
export const BOOTS_FIRST = { "boot.priority": "10" };

interface Props {
  instance: Instance;
}

function attach(instance: Instance, volume: Pick<PoolVolume, "pool" | "name">, options: Config): Promise<unknown> {
  return update<Instance, UpdateInstanceRequest>(instanceUrl(instance), (stored) => {
    const stem = volume.name.replace(/[^\w-]+/g, "-").slice(0, DEVICE_NAME_MAX);
    let name = stem;
    for (let number = 2; name in stored.expanded_devices || name in stored.devices; number++) {
      name = `${stem}-${number}`;
    }
    const device = { type: "disk", pool: volume.pool, source: volume.name, ...options };
    return { ...stored, devices: { ...stored.devices, [name]: device } };
  });
}

function detach(instance: Instance, name: string): Promise<unknown> {
  return update<Instance, UpdateInstanceRequest>(instanceUrl(instance), (stored) => ({
    ...stored,
    devices: Object.fromEntries(Object.entries(stored.devices).filter(([other]) => other !== name)),
  }));
}

/** The volumes of these types that the instance could attach, and a hint about those on other members. */
function useCandidates(instance: Instance, types: string[]): [Resource<PoolVolume[]>, hint: string] {
  const { value, error } = useVolumes(instance.project);
  const ofType = value?.filter(({ content_type: type }) => types.includes(type));
  const here = ofType?.filter((volume) => isUsableOn(volume, instance.location));
  const elsewhere = (ofType?.length ?? 0) - (here?.length ?? 0);
  const devices = Object.values(instance.expanded_devices);
  return [
    { value: here?.filter((volume) => !devices.some((device) => isAttachedBy(volume, device))), error },
    elsewhere > 0 ? `Other members have ${plural(elsewhere, "volume")}, which you can copy here under Storage.` : "",
  ];
}

function IsoDialog({ instance }: Props): JSX.Element {
  const [images, hint] = useCandidates(instance, ["iso"]);
  const [id, setId] = useState("");
  const [boots, setBoots] = useState("true");
  const image = images.value?.find((one) => volumeId(one) === id);
  return (
    <Dialog
      title={`Attach an ISO image to ${instance.name}`}
      button="Attach"
      incomplete={!image}
      submit={async () => image && attach(instance, image, boots === "true" ? BOOTS_FIRST : {})}
    >
      {images.error && <Notice>{images.error}</Notice>}
      <Field
        label="ISO image"
        hint={hint || "Upload others on a pool's page under Storage."}
        choices={[["", "Choose…"], ...volumeChoices(images.value ?? [])]}
        value={id}
        onChange={setId}
      />
      <Field label="Boot from it" hint="From the next start." choices={NO_OR_YES} value={boots} onChange={setBoots} />
    </Dialog>
  );
}

function VolumeDialog({ instance }: Props): JSX.Element {
  const isMachine = instance.type === MACHINE;
  const [volumes, hint] = useCandidates(instance, isMachine ? ["filesystem", "block"] : ["filesystem"]);
  const pools = usePools();
  const [form, setForm] = useState({
    id: NEW_VOLUME,
    name: "",
    pool: Object.values(instance.expanded_devices).find(({ path }) => path === "/")?.pool ?? "",
    size: "",
    type: isMachine ? "block" : "filesystem",
    path: "",
    readonly: "false",
  });
  const bind = (field: keyof typeof form) => ({
    value: form[field],
    onChange: (value: string) => setForm({ ...form, [field]: value }),
  });
  const existing = volumes.value?.find((one) => volumeId(one) === form.id);
  const isNew = form.id === NEW_VOLUME;
  const newPool = pools.find(({ name }) => name === form.pool);
  const newType = takesDisks(newPool) ? form.type : "filesystem";
  const isMounted = (existing?.content_type ?? newType) === "filesystem";
  const submit = async (): Promise<unknown> => {
    const options = { ...(isMounted && { path: form.path }), ...(form.readonly === "true" && { readonly: "true" }) };
    if (existing) {
      return attach(instance, existing, options);
    }
    const { project } = instance;
    const { name, pool, size } = form;
    const location = isSharedDriver(newPool?.driver) ? "" : memberOf(instance);
    await change<CreateStorageVolumeRequest>("POST", volumesUrl(pool, { project, target: location }), {
      name,
      content_type: newType,
      config: size ? { size } : {},
    });
    return attach(instance, { pool, name }, options).catch(async (error: unknown) => {
      throw new Error(`${messageOf(error)}; ${await undoCreations([volumeUrl({ pool, project, name, location })])}`);
    });
  };
  return (
    <Dialog
      title={`Attach a volume to ${instance.name}`}
      button="Attach"
      incomplete={!isNew && !existing}
      unsaved={form.name !== "" || form.path !== ""}
      submit={submit}
    >
      {volumes.error && <Notice>{volumes.error}</Notice>}
      <Field
        label="Volume"
        hint={hint}
        choices={[[NEW_VOLUME, "A new volume"], ...volumeChoices(volumes.value ?? [])]}
        {...bind("id")}
      />
      {isNew && (
        <div class="pair">
          <Field {...NAME_FIELD} {...bind("name")} />
          <Field label="Pool" choices={pools.map(({ name }) => name)} {...bind("pool")} />
          <Field label="Size" control={DiskSize} placeholder="Default" names={["size"]} {...bind("size")} />
          {isMachine && takesDisks(newPool) && <Field label="Type" choices={CONTENT_TYPES} {...bind("type")} />}
        </div>
      )}
      {isMounted && (
        <Field label="Path in the instance" hint="For example, /data." required names={["path"]} {...bind("path")} />
      )}
      <Field label="Read-only" choices={NO_OR_YES} {...bind("readonly")} />
    </Dialog>
  );
}

export function DevicesCard({ instance }: Props): JSX.Element {
  return (
    <Card
      title="Devices"
      actions={
        <>
          {instance.type === MACHINE && (
            <DialogButton label="Attach ISO image">
              <IsoDialog instance={instance} />
            </DialogButton>
          )}
          <DialogButton label="Attach volume">
            <VolumeDialog instance={instance} />
          </DialogButton>
        </>
      }
    >
      <Table
        rows={Object.entries(instance.expanded_devices)}
        empty={["No devices", ""]}
        columns={[
          ["Name", ([name]) => name],
          ["Options", ([, options]) => <span class="mono">{describeDevice(options)}</span>],
          ["Defined in", ([name]) => (name in instance.devices ? "the instance" : "a profile")],
        ]}
        actions={([name, device]) =>
          attachesVolume(device) &&
          name in instance.devices && (
            <AskButton
              label="Detach"
              title={`Detach ${device.source} from ${instance.name}?`}
              text="The volume keeps its data. Programs that use it lose it at once."
              danger
              submit={() => detach(instance, name)}
            />
          )
        }
      />
    </Card>
  );
}
