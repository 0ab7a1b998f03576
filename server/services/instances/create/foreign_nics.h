/* The NICs of an imported instance. They take the place of those in its profiles, in order, and the other NICs of the
 * profiles are masked unless the file is a bare disk. `profiles` has the devices that the profiles alone give it. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_CREATE_FOREIGN_NICS_H
#define COVEY_SERVER_SERVICES_INSTANCES_CREATE_FOREIGN_NICS_H

#include "covey/internal/v1/backup.pb-c.h"
#include "foreign_notes.h"
#include "server/services/instances/instance.h"

struct foreign_nics {
    const Covey__Internal__V1__ForeignMachine *machine;
    const Covey__V1__ImportOverrides *overrides; /* may be NULL */
    const struct device_set *profiles;
    struct arena *arena;
    const char **lans; /* for notes: the LAN that corresponds to each NIC's bridge and VLAN, or NULL */
    uint64_t member;   /* that of the instance; 0 if it is not known yet */
    bool of_tenant;    /* the caller is no administrator */
};

/* Inside a transaction: adds the devices that differ from those of the profiles to `own`. */
int foreign_nics_add(struct sql *sql, const struct foreign_nics *nics, int64_t project, struct device_set *own,
                     struct error *err);
/* Inside a transaction: sets the MAC addresses that are free. A NIC that is not connected gets its address when the
 * user adds it. */
void foreign_nics_keep_addresses(struct sql *sql, const struct foreign_nics *nics, struct settings *config);
/* Inside a transaction: sets nics->lans. */
int foreign_nics_find_lans(struct sql *sql, struct foreign_nics *nics, int64_t project, struct error *err);
/* Inside a transaction: adds a note for everything that the new instance's NICs lack. */
void foreign_nics_note(struct sql *sql, const struct foreign_nics *nics, const struct instance *instance,
                       struct foreign_notes *notes);

#endif
