/* The SMART data of disks, from `smartctl --json`. A disk is read every half hour, unless it sleeps. Its last verdict
 * is a record, so it stands until the disk is read again. Private to this directory. */
#ifndef COVEY_SERVER_AGENT_DISKS_SMART_H
#define COVEY_SERVER_AGENT_DISKS_SMART_H

#include "inspection.h"

/* Has the disk read in the background if that is due, or marks it as not checked. Never blocks. */
void smart_request(struct inspection *in, const char *name, StorageDevice *disk);
/* Sets the state of a disk after smart_request(). */
void smart_await(struct inspection *in, const struct leaf *leaf, StorageDevice *disk, int64_t deadline_ms);

/* Updates the record `key` from smartctl's output. Returns NULL, or why the output has no valid verdict. */
const char *smart_record_output(const char *key, const char *text, int64_t now_s, struct arena *arena);
struct smart_fault {
    const char *text; /* a phrase whose subject is the disk, or NULL without a fault */
    const char *fix;  /* NULL if the disk must be replaced */
};
struct smart_fault smart_recorded_fault(const char *key, int64_t now_s, struct arena *arena);
/* The serial number that the disk itself has reported, or NULL. */
const char *smart_recorded_serial(const char *key, struct arena *arena);

#endif
