/* The CDs of source=cloud-init:config and source=agent:config. QEMU reads them from the run-time directory. A guest
 * caches parts of a mounted CD, so a machine that continues must get the same bytes, whatever has become of the
 * configuration and of covey's agent. Copies in the root volume carry them there. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_QEMU_GENERATED_CDS_H
#define COVEY_SERVER_AGENT_QEMU_GENERATED_CDS_H

#include "server/agent/qemu/hardware/hardware_parts.h"

/* Makes the part such a CD, and writes that unless the running machine has it already. */
int generated_cds__describe(const struct device_view *view, const char *source, json_t *part, struct error *err);
/* Copies the CDs of a running machine into its root volume, and adds their checksums to its layout as "cds". */
int generated_cds__store(const struct part_owner *machine, json_t *layout, struct error *err);
/* For a start that continues a machine: replaces the CDs that were just written by those copies. */
int generated_cds__restore(const struct runtime_start *start, struct error *err);
/* Deletes the copies in the root volume at this path. */
void generated_cds__discard(const char *volume);

#endif
