/* What the guest of an imported machine recognizes of its hardware, and what it does not. Pure. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_FOREIGN_HARDWARE_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_FOREIGN_HARDWARE_H

#include "foreign_notes.h"
#include "server/services/instances/instance.h"

/* Adds the key that keeps cloud-init from taking the machine for one of LXD. These two do nothing for a container. */
void foreign_hardware_complete(Covey__Internal__V1__ForeignMachine *machine, struct arena *arena);
/* Adds the notes about the hardware that depend on the instance's final settings. `notes` has the reader's. */
void foreign_hardware_note(const Covey__Internal__V1__ForeignMachine *machine, const struct instance *instance,
                           struct foreign_notes *notes);

#endif
