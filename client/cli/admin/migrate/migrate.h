/* covey admin migrate-from: copies an LXD or Incus server to the local server through the REST APIs of both.
 *
 * A run reads both servers into inventories, plans an action for every object of the source, and carries out the plan.
 * It keeps no state of its own: progress is recorded in the configuration of the copies (see MARK_STATE). All strings
 * and JSON values belong to the run and are freed when it ends, unless a function says otherwise. Main thread only. */
#ifndef COVEY_CLI_ADMIN_MIGRATE_MIGRATE_H
#define COVEY_CLI_ADMIN_MIGRATE_MIGRATE_H

#include "client/cli/core/rest.h"

/* Keys of copied instances and volumes. The first two remain, so that a later run never overwrites a finished copy. */
#define MARK_PREFIX "user.migrate-from."
#define MARK_SOURCE MARK_PREFIX "source"         /* the start of the source server's certificate fingerprint */
#define MARK_STATE MARK_PREFIX "state"           /* a name of enum copy_state */
#define MARK_STATUS MARK_PREFIX "status"         /* the original's status before it was stopped */
#define MARK_AUTOSTART MARK_PREFIX "autostart"   /* the original's own boot.autostart, or "unset" */
#define MARK_LAST_USED MARK_PREFIX "last-used"   /* the original's last start before the final copy */
#define MARK_DIFFERENCE MARK_PREFIX "difference" /* the first one that the verification found, until a user unsets it */

/* An object depends only on objects of earlier kinds. */
enum item_kind {
    ITEM_GROUP,
    ITEM_PROJECT,
    ITEM_ZONE,
    ITEM_RECORD,
    ITEM_ACL,
    ITEM_NETWORK,
    ITEM_FORWARD,
    ITEM_CERTIFICATE,
    ITEM_BUCKET,
    ITEM_VOLUME,
    ITEM_PROFILE,
    ITEM_IMAGE,
    ITEM_ALIAS,
    ITEM_INSTANCE,
    ITEM_KINDS
};

enum item_action {
    ACTION_UNSELECTED, /* outside of --project, and nothing selected needs it */
    ACTION_SKIP,       /* left at the source */
    ACTION_KEEP,       /* the destination has it */
    ACTION_CREATE,
    ACTION_REPLACE, /* the destination's default project or profile, if that is still unused */
    ACTION_RESUME,  /* an earlier run has started it */
};

/* The order in which objects are written. The project "default" is replaced after the networks, because its new
 * restrictions could forbid creating them. */
enum write_phase { PHASE_NETWORKS, PHASE_SETTINGS, PHASE_DATA, PHASES };

enum copy_state {
    COPY_NONE,
    COPY_STARTED,  /* the copy exists, and the original is untouched */
    COPY_STOPPING, /* the original's status is recorded, and it may be stopped and have boot.autostart=false */
    COPY_COMPLETE, /* the copy has the final data and may have been started: it must never be refreshed again */
    COPY_DONE,
    COPY_STATES
};
extern const char *const copy_state_names[COPY_STATES];

/* An object of either server. */
struct item {
    enum item_kind kind;
    const char *project;  /* the project that owns it; "default" for objects outside of projects */
    const char *parent;   /* the pool of a volume, the network of a forward or the zone of a record; else "" */
    const char *location; /* its cluster member, or "" */
    const char *name;
    const char *label;            /* for the plan and --skip: "instance/web", "volume/team/default/data" */
    json_t *record;               /* as the server returned it */
    json_t *snapshots;            /* of an instance or volume of the source; their records */
    json_t *addresses;            /* of an instance of the source; see addresses.c */
    const char *overlay_obstacle; /* why this bridge cannot become an overlay, or NULL */

    /* The plan, for objects of the source. */
    enum item_action action;
    json_t *wanted;              /* the request that creates it at the destination */
    json_t *notes, *problems;    /* arrays of texts; any problem refuses the plan */
    const struct item *existing; /* its counterpart at the destination, or NULL */
    const char *member;          /* the destination member, or NULL to let the destination choose */
    struct item *leader;         /* instances and the volumes that they share have the same leader and move together */
    bool pinned;                 /* a volume in a local pool, or its leader: it ties the group to one member */
    bool masked;                 /* a default profile that is kept: instances get the source's settings as their own */
    bool renews_uuid;            /* another instance has this one's UUID */
    bool unverified;             /* its files are not compared, and its hard links are not restored */
    struct item **needs;         /* the objects of the source that it refers to */
    size_t need_count;
    const char *rejection;        /* the destination's error in the rehearsal, or NULL */
    const char *rehearsed_member; /* of a leader without `member`: where the rehearsal has placed its group */

    /* The progress of an instance or a volume: the values of the MARK_ keys. */
    enum copy_state state;
    const char *status, *autostart, *last_used;
    bool stop_pending; /* the original was asked to shut down, and may still do so */

    /* The verification. */
    json_t *differences, *remarks; /* arrays of texts; any difference fails the run */
    const json_t *attribute_loss;  /* the one of `differences` that is about attributes which need privileges */
    json_t *compared_snapshots;
    size_t files_compared;
};

struct server {
    const char *role; /* "source" or "destination", for messages */
    struct rest *rest;
    json_t *environment, *extensions, *config;
    json_t *placement_groups; /* LXD's, as an array; NULL for other servers */
    bool clustered;
    json_t *members, *pools, *interfaces; /* objects by name; `interfaces` has the unmanaged networks */
    json_t *leases;                       /* the responses that addresses.c has read, by path */
    struct item **items;                  /* by kind */
    size_t count;
    json_t *index; /* positions in `items`, by kind, project, parent and name */
};

struct migration {
    struct cli *cli;
    struct arena arena;
    json_t *owned; /* every JSON value of the run */
    struct server source, destination;
    const char *url, *certificate;      /* how the destination reaches the source */
    const char *source_id;              /* the value of MARK_SOURCE */
    json_t *pools, *networks, *members; /* --pool, --network and --member, as objects from old name to new name */
    json_t *named_members;              /* --member alone; the plan adds its own choices to `members` */
    json_t *missing_pools;              /* those that the plan has explained */
    json_t *member_failures;            /* why each destination member that the plan names does not respond, or "" */
    json_t *address_holders;            /* how many NICs of the source have each IPv4 address */
    int64_t stop_timeout_s;
    size_t steps;           /* the objects of the plan */
    size_t steps_done;      /* those that the destination has, also from earlier runs */
    bool abandons_transfer; /* nothing has to wait for the current transfer after an interrupt */
    atomic_int interrupts;  /* written by the signal thread */
    bool ignores_interrupt; /* the run must first end the downtime of a group */
};

int run_admin_migrate_from(struct cli *cli, struct error *err);

/* ---- requests.c ---- */

/* Takes a new reference, keeps it until the run ends, and returns it. */
json_t *migrate_own(struct migration *run, json_t *value);
/* Percent-encodes a name for a URL. */
const char *migrate_escape(struct migration *run, const char *name);
/* Returns the metadata of a GET response, or NULL on error. */
json_t *migrate_get(struct migration *run, struct server *server, const char *path, struct error *err);
/* Sends a request without waiting for its operation. Consumes `body`. Returns the response, or NULL on error. */
json_t *migrate_start(struct migration *run, struct server *server, const char *method, const char *path, json_t *body,
                      struct error *err);
/* Waits for the operation that a response names, if any. `sender` is the response of the source's side of a transfer,
 * or NULL. Its progress is shown, and it is cancelled after a failure. */
int migrate_wait(struct migration *run, struct server *server, const json_t *response, const json_t *sender,
                 struct error *err);
/* Sends a request and waits for its operation. Consumes `body`. */
int migrate_send(struct migration *run, struct server *server, const char *method, const char *path, json_t *body,
                 struct error *err);
/* Waits for the running tasks of a project that concern one of `names` (the keys of an object). An interrupted run may
 * have left such tasks behind. */
int migrate_wait_for_tasks(struct migration *run, struct server *server, const char *project, const json_t *names,
                           struct error *err);
bool migrate_is_interrupted(struct migration *run); /* any thread */
/* Returns the name of the destination's member on which this command runs. */
const char *migrate_own_member(const struct migration *run);
/* Prints "[STEP/STEPS] LABEL: TEXT". STEP is one more than the number of finished objects. */
void migrate_progress(const struct migration *run, const struct item *item, const char *text);

/* ---- inventory.c ---- */

/* Reads the server's description and checks that it trusts this client. */
int inventory_connect(struct migration *run, struct server *server, struct error *err);
int inventory_read(struct migration *run, struct server *server, struct error *err);
/* Reads the record of an object of the source again, and translates it. */
int inventory_reload(struct migration *run, struct item *item, struct error *err);
/* Returns the records of an instance's or a volume's snapshots on either server, or NULL on error. */
json_t *inventory_snapshots(struct migration *run, struct server *server, const struct item *item, struct error *err);
/* Updates item->snapshots. */
int inventory_read_snapshots(struct migration *run, struct item *item, struct error *err);
/* `location` NULL matches any member. Returns NULL if there is no such object. */
struct item *inventory_find(struct migration *run, const struct server *server, enum item_kind kind,
                            const char *project, const char *parent, const char *name, const char *location);
/* Returns the project that owns a project's objects of this kind: the project itself, or "default". */
const char *inventory_owner(struct migration *run, const struct server *server, enum item_kind kind,
                            const char *project);
/* Returns the URL path of an object, or of its collection if `suffix` is NULL, on either server. `member` becomes the
 * query parameter `target`, unless it is NULL or "". */
const char *item_path(struct migration *run, const struct server *server, const struct item *item, const char *suffix,
                      const char *member);
/* Returns the URL path of an existing object of the plan, on either server. */
const char *item_url(struct migration *run, const struct server *server, const struct item *item, const char *suffix);
const char *snapshot_name(const json_t *snapshot);
/* Returns the second of "created_at" or "expires_at", or 0 if the snapshot has no such time. */
int64_t snapshot_second(const json_t *snapshot, const char *field);
const char *item_setting(const struct item *item, const char *key); /* "" if the key is not set */
void item_note(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
void item_refuse(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
void item_differ(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
void item_remark(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Whether the run writes the object to the destination. */
bool item_is_written(const struct item *item);
bool item_has_data(const struct item *item); /* it is an instance or a volume */
enum write_phase item_phase(const struct item *item);

/* ---- translate.c ---- */

/* Applies a mapping flag: returns the new name, or `name` itself. */
const char *translate_name(const json_t *mapping, const char *name);
/* Returns the name of an object's pool, network or zone at the destination. */
const char *translate_parent(const struct migration *run, const struct item *item);
/* Returns the name by which --member knows a member of the source ("" on a standalone server). */
const char *translate_host(const struct migration *run, const char *location);
/* Returns the destination member for a member of the source ("" on a standalone server), or NULL if there is none. */
const char *translate_member(const struct migration *run, const char *location);
json_t *translate_config(struct migration *run, const struct item *item, const json_t *config);
/* Replaces LXD's key boot.mode by the two that select the firmware here. */
void translate_boot_mode(json_t *config);
json_t *translate_devices(struct migration *run, const json_t *devices);
/* Builds item->wanted from item->record. */
void translate_item(struct migration *run, struct item *item);
/* Returns the member-specific keys of a network for a destination member (NULL on a standalone server). */
json_t *translate_member_config(const struct migration *run, const struct item *network, const char *member);
/* Returns the names of the fields and keys in which a record of the destination differs from item->wanted.
 * Descriptions and generated keys are ignored. */
json_t *translate_differences(struct migration *run, const struct item *item, const json_t *record);
/* Whether a copy must keep this volatile key's value. */
bool translate_is_identity(const char *key);

/* ---- settings.c ---- */

/* Adds to instance->wanted what the instance needs as its own to behave like the original. */
void settings_complete(struct migration *run, struct item *instance);
/* Returns the copy's "config" or "devices" with those of its profiles. */
json_t *settings_expanded(struct migration *run, const struct item *instance, const char *field);
/* Returns the value that the copy needs as its own for a key that the original does not set, or "". */
const char *settings_inherited(struct migration *run, const struct item *instance, const char *key);
/* Returns the field `snapshots` of the migration's source. */
json_t *settings_of_snapshots(struct migration *run, const struct item *instance);

/* ---- networks.c, addresses.c ---- */

const char *nic_network(const json_t *nic); /* its network or its parent */
/* Returns the record that a NIC's network will have at the destination, or NULL if it will not be a managed network.
 * `user` is an instance or a profile of either server. */
const json_t *networks_future(struct migration *run, const struct item *user, const json_t *nic);
bool networks_is_standard_bridge(const json_t *network);
bool networks_becomes_overlay(struct migration *run, const struct item *network);
/* Before the first plan: rules out an overlay for each bridge whose MTU is set. */
void networks_keep_mtus(struct migration *run);
/* After a rehearsal: gives up the overlays that may have caused a refusal. If any, the plan must be made again. */
bool networks_abandon_overlays(struct migration *run);
/* Returns the member on which a forward listens, or NULL for all members. */
const char *networks_forward_member(struct migration *run, const struct item *forward);
/* Chooses one member for the instances of a source host that share a standard bridge. */
void networks_plan(struct migration *run);

/* Reads the addresses of all instances of both servers. */
int addresses_read_all(struct migration *run, struct error *err);
/* Updates the addresses of an original from its state. */
int addresses_read(struct migration *run, struct item *instance, const json_t *state, struct error *err);
/* Returns a new copy of a translated NIC with the addresses that it must fix to keep them, or NULL if none. */
json_t *addresses_fix(struct migration *run, const struct item *instance, const char *name, const json_t *nic);
/* Notes which addresses are fixed and which change, and refuses the objects that name a changing one. */
void addresses_plan(struct migration *run, struct item *instance);
/* Returns the addresses that the original had and that the copy's state lacks, with the names of their NICs. */
json_t *addresses_missing(struct migration *run, const struct item *instance, const json_t *state);

/* ---- plan.c, plan_print.c, checks.c, unsupported.c, rehearse.c ---- */

/* Replaces any earlier plan. What cannot be migrated is recorded in the objects' `problems`, and is no error. */
int plan_make(struct migration *run, struct error *err);
/* Returns the number of objects that have problems. */
size_t plan_print(const struct migration *run);
/* Returns the custom volume of the source that a device of `user` attaches, or NULL. */
struct item *plan_attached_volume(struct migration *run, const struct item *user, const json_t *device);
/* Whether an instance needs a file, an interface or an address of its host. */
bool checks_needs_host(struct migration *run, const struct item *instance);
/* Checks an object that will be written for what the rehearsal cannot know. */
int checks_apply(struct migration *run, struct item *item, struct error *err);
/* Adds a problem for each key and device option that covey does not support. */
void unsupported_refuse(struct migration *run, struct item *item);
/* Prints such keys of the source's server and pools, which are not copied. */
void unsupported_print(struct migration *run);
/* Adds to the problems what the destination would refuse. */
int rehearse_plan(struct migration *run, struct error *err);

/* ---- objects.c, groups.c, cutover.c, transfer.c ---- */

/* Returns the requests that write an object other than an instance or a volume, each with "body" and perhaps "member".
 * That of an image lacks its source. */
json_t *object_requests(struct migration *run, const struct item *item);
int object_write(struct migration *run, struct item *item, struct error *err);

/* Migrates all instances and volumes. */
int groups_migrate(struct migration *run, struct error *err);
int group_compare_start_order(const void *a, const void *b); /* for qsort() of pointers to instances */
/* Whether an instance's group needs one member, and has none yet. */
bool group_is_unplaced(const struct migration *run, const struct item *item);
/* Returns a new request that lets the scheduler place an instance whose volumes do not exist yet. */
json_t *group_placement_request(struct migration *run, const struct item *instance);

/* Makes the first copies of the instances and volumes that have this leader, and stops nothing. */
int cutover_prepare(struct migration *run, const struct item *leader, struct error *err);
/* Migrates the instances and volumes that have this leader. */
int cutover_group(struct migration *run, const struct item *leader, struct error *err);
/* Returns a new object with the keys that record a state. Empty values remove keys. */
json_t *marks_make(struct migration *run, const struct item *item, enum copy_state state);

enum transfer_pass {
    PASS_LIVE,  /* the original is in use, so only the snapshots can be compared */
    PASS_IDLE,  /* the original has been stopped all the time */
    PASS_FINAL, /* this run has stopped the original */
};
/* Creates or refreshes the copy. STATUS_ABORTED means that an operation has failed. */
int transfer_item(struct migration *run, struct item *item, enum transfer_pass pass, struct error *err);
/* Returns a new request that creates or refreshes the copy. Without `offer`, it is only good for a rehearsal. */
json_t *transfer_request(struct migration *run, const struct item *item, const json_t *offer);

/* ---- verify.c ---- */

/* These record differences in the object, and fail only if they cannot read it. */
int verify_object(struct migration *run, struct item *item, struct error *err);
int verify_copy(struct migration *run, struct item *item, struct error *err);
/* Prints the differences and remarks, and returns the number of differences. */
size_t verify_print(const struct migration *run);

#endif
