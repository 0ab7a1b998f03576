/* Creates a machine from an uploaded disk or OVA. The request's `foreign` describes it, and has at least one drive. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_DISK_SOURCE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_DISK_SOURCE_H

#include "covey/internal/v1/backup.pb-c.h"
#include "server/services/instances/instance.h"

/* Starts the operation. */
int create_from_disks(struct rpc_call *call, const Covey__Internal__V1__RestoreInstanceRequest *upload,
                      Covey__V1__Operation **out, struct error *err);

/* ---- private to this directory ---- */

extern const struct op_kind instance_import_kind;

/* disk_settings.c: the settings of such a machine. Pure. */

/* Adds the hardware, except for the drives after the first, to `own`. `pool` is empty for that of the profiles. */
void foreign_add_settings(const Covey__Internal__V1__ForeignMachine *machine, const char *pool,
                          const struct spec *expanded, struct spec *own, struct arena *arena);
/* Returns the name of the device for the machine's NIC `index`. `expanded` lacks it if the profiles have too few. */
const char *foreign_nic_name(const struct device_set *expanded, size_t index, struct arena *arena);
/* The value of io.bus for a drive, or NULL. */
const char *foreign_drive_bus(const Covey__Internal__V1__ForeignMachine *machine, size_t index);
/* Returns a new array of texts that tell the user how the machine has arrived. */
json_t *foreign_notes(const Covey__Internal__V1__ForeignMachine *machine, const struct instance *instance,
                      struct arena *arena);

#endif
