/* Creates an instance from an uploaded disk, OVA or backup of Proxmox VE. The request's `foreign` describes it, and has
 * at least one drive. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_DISK_SOURCE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_DISK_SOURCE_H

#include "covey/internal/v1/backup.pb-c.h"
#include "foreign_notes.h"
#include "server/services/instances/instance.h"

/* Starts the operation. */
int create_from_disks(struct rpc_call *call, const Covey__Internal__V1__RestoreInstanceRequest *upload,
                      Covey__V1__Operation **out, struct error *err);

/* ---- private to this directory ---- */

extern const struct op_kind instance_import_kind, container_import_kind;

/* disk_settings.c: the settings of such an instance. Pure. */

/* Adds them to `own`, except for the NICs and the drives after the first. `pool` is empty for that of the profiles. */
void foreign_add_settings(const Covey__Internal__V1__ForeignMachine *machine, const char *pool,
                          const struct device_set *profiles, struct spec *own, struct arena *arena);
/* The value of io.bus for a drive, or NULL. */
const char *foreign_drive_bus(const Covey__Internal__V1__ForeignMachine *machine, size_t index);
/* Adds the notes on these settings, and those of the file's reader. `instance` is complete. */
void foreign_note_settings(const Covey__Internal__V1__ForeignMachine *machine,
                           const Covey__V1__ImportOverrides *overrides, const struct instance *instance,
                           struct foreign_notes *notes);

#endif
