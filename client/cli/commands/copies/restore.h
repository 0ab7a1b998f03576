/* `covey backup restore-cluster` and `covey backup confirm`: rebuild a cluster from a bucket, with ordinary requests.
 *
 * The bucket's configuration (server/services/backups/configuration.c) says what the old cluster had. Each of its
 * records has "project", "parent" (its pool, network or zone) and "name" or "listen_address". Everything that a
 * repetition or the confirmation needs is one JSON object in the server's key RESTORE_KEY, which also pauses the
 * cluster:
 *
 *   configuration, before, members   the key in the bucket, --before, and new members by old name
 *   volume_times the time of the backup that each volume and instance gets, or has got
 *   receivers    the names of the old cluster's alert receivers
 *   unreplaced   after a whole run: the labels of existing objects that still have to be replaced
 *   complete     the last run has restored everything
 *   omitted      what the restored instances lack: {"label", "volume", "of_choice"} by text; true before version 0.5
 *   start        the instances to start
 *   publish      {"kind", "label", "request"} for all that would make the cluster answer at the old one's addresses
 *
 * Texts and JSON values belong to the run. Main thread only. */
#ifndef COVEY_CLI_COMMANDS_COPIES_RESTORE_H
#define COVEY_CLI_COMMANDS_COPIES_RESTORE_H

#include "client/cli/core/cli.h"

#define RESTORE_KEY "backups.unconfirmed_restore"

struct restore {
    struct cli *cli;
    struct covey_client *client;
    struct arena arena;
    json_t *owned;
    json_t *server, *state;
    bool clustered, resumed;
    const char *target;
    json_t *members;              /* the names of this cluster's; "" on a standalone server */
    json_t *configuration;        /* the plan adds "backup" and "member" to its volumes and instances */
    json_t *chosen;               /* the server's ChosenClusterBackups */
    json_t *outdated;             /* the volumes that exist with another backup, of the time "restored_from" */
    json_t *warned;               /* an object whose keys are the warnings that were printed */
    json_t *publish, *unreplaced; /* of this run */
    size_t failures;
    json_t *failed;              /* their labels */
    const char *label;           /* of the object that is being written */
    json_t *calls, *call_labels; /* the requests that a dry run has recorded; NULL in a real run */
    json_t *recorded;            /* the objects that those write, by label */
};

/* ---- restore_state.c ---- */
/* Connects, and reads the server and the state, which is empty without a restore. restore_close() follows always. */
int restore_open(struct cli *cli, struct restore *run, struct error *err);
void restore_close(struct restore *run);
/* Stores the state, or ends the pause if it is empty. */
int restore_save(struct restore *run, struct error *err);
/* Takes a new reference, keeps it until the run ends, and returns it. */
json_t *restore_own(struct restore *run, json_t *value);
/* Consumes the request. Returns the response, or NULL. */
json_t *restore_call(struct restore *run, const char *method, json_t *request, struct error *err);
/* The same, and waits for the operation that the method may return. A dry run only records the call. */
int restore_change(struct restore *run, const char *method, json_t *request, struct error *err);
/* Such as "volume team/local/data". */
const char *restore_label(struct restore *run, const char *kind, const json_t *record);
/* Prints and counts the failure of one object, and clears `err`. */
void restore_report(struct restore *run, const char *label, struct error *err);
/* Prints the notes that do not make the restore incomplete. Each is printed once. */
void restore_warn(struct restore *run, const char *label, const json_t *notes);
enum note_origin { NOTE_OF_CHOICE, NOTE_OF_RECOVERY };
/* Prints a RecoveryNote about an object, and remembers one that makes the restore incomplete. */
void restore_note(struct restore *run, const char *label, const json_t *note, enum note_origin origin);
/* Forgets what an object lacks, or only what the choice of its backup has noted. Returns whether there was anything. */
bool restore_forget_omissions(struct restore *run, const char *label, bool only_of_choice);
/* Prints what the restored instances lack, and returns the number of lines. */
size_t restore_print_omissions(const struct restore *run);
/* This cluster's member for one of the old cluster; "" for none, and on a standalone server. */
const char *restore_member(const struct restore *run, const char *old);

/* ---- restore_plan.c ---- */
/* Reads the configuration and the choice of backups, maps the members, and checks this cluster. Changes nothing. */
int restore_plan(struct restore *run, struct error *err);
/* A new GetInstance or GetStorageVolume request for an object of the plan. */
json_t *restore_instance_request(const json_t *instance);
json_t *restore_volume_request(const json_t *volume);
/* Prints the plan, and returns how many instances and volumes lack a backup without being excluded. */
size_t restore_print_plan(struct restore *run);

/* ---- restore_volumes.c ---- */
/* Renames the volumes of the plan that would meet a namesake on their new member. Gives each volume its POOL/NAME in
 * this cluster as "path", and that in the old one as "old_path". */
void restore_name_volumes(struct restore *run);
void restore_warn_of_new_name(const json_t *object, const char *label);
/* A new object with today's POOL/NAME by the former one, for the renamed and the attached volumes of an instance. */
json_t *restore_renamed_volumes(struct restore *run, const json_t *instance);
/* Whether the plan has a backup for the volume POOL/NAME that this instance can attach. */
bool restore_has_volume(struct restore *run, const json_t *instance, const char *path);
/* Whether an instance of this cluster attaches the volume POOL/NAME. */
bool restore_attaches(const json_t *present, const char *path);
/* Warns of each volume that was attached or detached after the instance's backup, and detaches those that had passed to
 * another instance. `present` is the restored one, with its "project". */
int restore_compare_volumes(struct restore *run, const json_t *instance, json_t *present, const char *label,
                            struct error *err);

/* ---- restore_omissions.c ---- */
/* Returns why an instance or a volume of the configuration needs no backup, or NULL. */
const char *restore_exclusion(const struct restore *run, const json_t *object);
/* Warns if this cluster lacks alert receivers. */
void restore_warn_of_receivers(struct restore *run);

/* ---- restore_objects.c: these report their failures and go on ---- */
/* Cluster groups, projects without their restrictions, zones, ACLs and networks. Fills `publish`. */
void restore_foundations(struct restore *run);
void restore_profiles(struct restore *run);
/* The projects' restrictions and limits, and the server's settings. */
void restore_settings(struct restore *run);
/* Groups with their roles, provider groups, and the identities that are in groups or blocked. */
void restore_roles(struct restore *run);
void restore_warn_untrusted(const char *label);

/* ---- restore_check.c ---- */
/* Consumes the request. */
void restore_record(struct restore *run, const char *method, json_t *request);
/* Has the server check the recorded requests, and reports those that it would refuse. */
int restore_rehearse(struct restore *run, struct error *err);

#endif
