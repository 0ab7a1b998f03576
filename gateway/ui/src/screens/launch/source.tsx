/** The part of the launch form that chooses the image. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Field } from "../../components/dialog";
import { Action } from "../../components/feedback";
import { apiUrl, get } from "../../data/api";
import { MACHINE, formatBytes, shortName } from "../../data/format";
import type { CatalogImage, Image, Input, InstanceSource } from "../../data/types";
import { type PoolVolume, volumeChoices } from "../../data/volumes";
import { DEFAULT_IMAGE_SERVER, TYPE_CHOICES, imageChoices } from "../images";

const [SERVER, REGISTRY, EMPTY] = ["remote", "registry", "empty"];
const MATCHES_SHOWN = 50;

export const NO_SOURCE = {
  /** A fingerprint, or one of the constants above. Empty until the user chooses. */
  image: "",
  type: "container",
  server: DEFAULT_IMAGE_SERVER,
  registry: "",
  alias: "",
  user: "",
  password: "",
  certificate: "",
  /** The ISO image from which an empty machine boots, as POOL/NAME. */
  medium: "",
};
type Choice = typeof NO_SOURCE;

export interface Source {
  type: string;
  request: Input<InstanceSource>;
  /** For the preview, which must not contact another server on every keystroke. */
  localRequest: Input<InstanceSource>;
  /** As the command line names it. */
  word: string;
}

function chosenImage({ image }: Choice, images: Image[]): string {
  return image || (images[0]?.fingerprint ?? SERVER);
}

export type RegistryChoice = Pick<Choice, "registry" | "alias" | "user" | "password" | "certificate">;

export function registrySource({
  registry,
  alias,
  user,
  password,
  certificate,
}: RegistryChoice): Input<InstanceSource> {
  const credentials = user && `${encodeURIComponent(user)}:${encodeURIComponent(password)}@`;
  const server = registry.replace(/^(\w+:\/\/)?/, (scheme) => (scheme || "https://") + credentials);
  return { type: "image", protocol: "oci", server, alias, certificate };
}

export function sourceOf(choice: Choice, images: Image[]): Source {
  const { type, server, alias } = choice;
  const image = chosenImage(choice, images);
  const none = { type: "none" };
  if (image === SERVER) {
    const request: Input<InstanceSource> = { type: "image", protocol: "simplestreams", server, alias };
    return {
      type,
      request,
      localRequest: none,
      word: `${server === DEFAULT_IMAGE_SERVER ? "images" : "REMOTE"}:${alias}`,
    };
  }
  if (image === REGISTRY) {
    const request = registrySource(choice);
    return { type: "container", request, localRequest: none, word: `REGISTRY:${alias}` };
  }
  if (image === EMPTY) {
    return { type: MACHINE, request: none, localRequest: none, word: "--empty" };
  }
  const local = images.find(({ fingerprint }) => fingerprint === image);
  const request: Input<InstanceSource> = { type: "image", fingerprint: image };
  return {
    type: local?.type ?? type,
    request,
    localRequest: request,
    word: local?.aliases[0]?.name ?? shortName(image),
  };
}

/** The member contacts the server only when the user asks for its catalog. */
function Catalog(props: { project: string; choice: Choice; pick: (alias: string) => void }): JSX.Element {
  const { project, choice, pick } = props;
  const [catalog, setCatalog] = useState<{ server: string; entries: CatalogImage[] }>();
  const { server } = choice;
  if (catalog?.server !== server) {
    const load = async (): Promise<void> =>
      setCatalog({ server, entries: await get<CatalogImage[]>(apiUrl("/image-catalog", { project, server })) });
    return <Action run={load}>Browse the server's images</Action>;
  }
  const words = choice.alias.toLowerCase().split(" ");
  const matches = catalog.entries.filter(
    ({ aliases, description, type }) =>
      type === choice.type && words.every((word) => `${aliases.join(" ")} ${description}`.toLowerCase().includes(word)),
  );
  return (
    <div class="catalog" role="group" aria-label="Catalog">
      {matches.slice(0, MATCHES_SHOWN).map(({ aliases: [alias = ""], description, size }) => (
        <button key={alias} type="button" onClick={() => pick(alias)}>
          {alias}
          <small>
            {description}, {formatBytes(size)}
          </small>
        </button>
      ))}
      {matches.length === 0 && <small>No image matches.</small>}
      {matches.length > MATCHES_SHOWN && <small>Type in the alias field to search all {matches.length} images.</small>}
    </div>
  );
}

interface Props {
  project: string;
  images: Image[];
  volumes: PoolVolume[];
  choice: Choice;
  onChange: (choice: Choice) => void;
}

export function SourceFields({ project, images, volumes, choice, onChange }: Props): JSX.Element {
  const image = chosenImage(choice, images);
  const bind = (field: keyof Choice): { value: string; onChange: (value: string) => void } => ({
    value: choice[field],
    onChange: (value) => onChange({ ...choice, [field]: value }),
  });
  return (
    <>
      <Field
        label="Image"
        {...bind("image")}
        value={image}
        choices={[
          ...imageChoices(images),
          [SERVER, "From an image server…"],
          [REGISTRY, "An application from an OCI registry…"],
          [EMPTY, "An ISO image, or an empty virtual machine…"],
        ]}
      />
      {image === SERVER && (
        <>
          <Field label="Image server" required {...bind("server")} />
          <Field label="Type" choices={TYPE_CHOICES} {...bind("type")} />
          <Field label="Image alias" hint="For example, debian/12." required {...bind("alias")} />
          <Catalog project={project} choice={choice} pick={bind("alias").onChange} />
        </>
      )}
      {image === EMPTY && (
        <Field
          label="ISO image"
          hint="The machine boots from it, on a member that has it. Upload others under Storage."
          choices={[["", "None"], ...volumeChoices(volumes.filter(({ content_type: type }) => type === "iso"))]}
          {...bind("medium")}
        />
      )}
      {image === REGISTRY && (
        <>
          <Field label="Registry" hint="The host or URL of its API." required {...bind("registry")} />
          <Field label="Name and tag" hint="For example, nginx:1.27." required {...bind("alias")} />
          <details>
            <summary>Credentials and certificate</summary>
            <div class="key-form">
              <Field label="User" {...bind("user")} />
              <Field label="Password" secret {...bind("password")} />
              <Field label="Private certificate authority" hint="In PEM." multiline {...bind("certificate")} />
            </div>
          </details>
        </>
      )}
    </>
  );
}
