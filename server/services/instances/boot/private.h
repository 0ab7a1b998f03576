/* What the files of this directory share. Results live in `arena`, and functions may block. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_BOOT_PRIVATE_H
#define COVEY_SERVER_SERVICES_INSTANCES_BOOT_PRIVATE_H

#include "covey/internal/v1/boot.rpc.h"
#include "server/services/instances/admission/without_quorum.h"

typedef Covey__Internal__V1__BootEntry BootEntry;
typedef Covey__Internal__V1__BootList BootList;

/* ---- list.c ---- */

/* Inside a transaction. Includes the specifications for `member`, or all for 0. *instances matches the entries. */
int boot__read_list(struct sql *sql, uint64_t member, struct arena *arena, BootList *out, struct instance ***instances,
                    struct error *err);
/* These are pure. */
BootEntry boot__identify(const struct instance *instance);
bool boot__is_same(const BootEntry *a, const BootEntry *b); /* the same copy, under the same name */
BootEntry *boot__find(const BootList *list, const BootEntry *entry);
void boot__append(BootList *list, const BootEntry *entry, struct arena *arena);
ProtobufCBinaryData boot__pack(const BootList *list, struct arena *arena);

/* ---- files.c ---- */

enum boot_file {
    BOOT_FILE_LIST,   /* from the leader */
    BOOT_FILE_STARTS, /* as in BootAgent.ListStarts; only the task of starts.c writes it */
};
bool boot__file_exists(enum boot_file file);
/* A file that is missing, damaged or another member's yields an empty list. */
BootList *boot__load(enum boot_file file, struct arena *arena);
int boot__remove(enum boot_file file, struct error *err);
int boot__store_starts(const BootList *starts, struct arena *arena, struct error *err);
/* Ignores an outdated list. If the write fails, this deletes the former list and sets `unwritten`. */
int boot__store_list(const BootList *list, struct arena *arena, struct error *unwritten, struct error *err);

/* ---- delivery.c, verdict.c: on the leader ---- */

void boot__register_delivery(void);
Internal_Boot_ReportStart boot__report_start;

/* ---- peers.c, starts.c, takeover.c: on a member that boots ---- */

/* Asks all other members, and gives the entries of `own` the obstacles that they know. */
void boot__ask_peers(BootList *own, struct arena *arena);
void boot__begin(void);
/* Has the leader decide on each recorded start, and stops the instances that it refuses. A removed member stops them
 * all. Returns whether none is left. */
bool boot__hand_over(struct arena *arena);

#endif
