/** A project without a feature uses the objects of the project `default`, which are read-only for its operators. */
import type { ComponentChildren, JSX } from "preact";

import { isTrue } from "../data/keys";
import { useProjectConfig } from "../data/projects";
import { operates } from "../data/roles";
import { useProject } from "../data/session";
import { Writable, useWritable } from "./writable";

export function SharedObjects({ kind, children }: { kind: string; children: ComponentChildren }): JSX.Element {
  const project = useProject();
  const feature = useProjectConfig(project)?.[`features.${kind}`];
  const isReadOnly = feature !== undefined && !isTrue(feature) && !operates("default");
  return (
    <Writable value={useWritable() && !isReadOnly}>
      {children}
      {isReadOnly && (
        <p class="muted">
          The project {project} shares the {kind} of the project default, which are read-only for it.
        </p>
      )}
    </Writable>
  );
}
