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
#define MARK_SOURCE MARK_PREFIX "source"       /* the start of the source server's certificate fingerprint */
#define MARK_STATE MARK_PREFIX "state"         /* a name of enum copy_state */
#define MARK_STATUS MARK_PREFIX "status"       /* the original's status before it was stopped */
#define MARK_AUTOSTART MARK_PREFIX "autostart" /* the original's own boot.autostart, or "unset" */
#define MARK_LAST_USED MARK_PREFIX "last-used" /* the original's last start before the final copy */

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
    const char *label; /* for the plan and --skip: "instance/web", "volume/team/default/data" */
    json_t *record;    /* as the server returned it */

    /* The plan, for objects of the source. */
    enum item_action action;
    json_t *wanted;              /* the request that creates it at the destination */
    json_t *notes, *problems;    /* arrays of texts; any problem refuses the plan */
    const struct item *existing; /* its counterpart at the destination, or NULL */
    const char *member;          /* the destination member, or NULL to let the destination choose */
    struct item *leader;         /* instances and the volumes that they share have the same leader and move together */
    bool pinned;                 /* a volume in a local pool, or its leader: it ties the group to one member */

    /* The progress of an instance or a volume: the values of the MARK_ keys. */
    enum copy_state state;
    const char *status, *autostart, *last_used;
};

struct server {
    const char *role; /* "source" or "destination", for messages */
    struct rest *rest;
    json_t *environment, *extensions;
    bool clustered;
    json_t *members, *pools, *interfaces; /* objects by name; `interfaces` has the unmanaged networks */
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
    int64_t stop_timeout_s;
    size_t step, steps;     /* progress, in objects */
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
/* Prints "[STEP/STEPS] LABEL: TEXT". */
void migrate_progress(const struct migration *run, const struct item *item, const char *text);

/* ---- inventory.c ---- */

/* Reads the server's description and checks that it trusts this client. */
int inventory_connect(struct migration *run, struct server *server, struct error *err);
int inventory_read(struct migration *run, struct server *server, struct error *err);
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
const char *item_setting(const struct item *item, const char *key); /* "" if the key is not set */
void item_note(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
void item_refuse(struct item *item, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Whether the run writes the object to the destination. */
bool item_is_written(const struct item *item);

/* ---- translate.c ---- */

/* Applies a mapping flag: returns the new name, or `name` itself. */
const char *translate_name(const json_t *mapping, const char *name);
/* Returns the destination member for a member of the source ("" on a standalone server), or NULL if there is none. */
const char *translate_member(const struct migration *run, const char *location);
json_t *translate_config(struct migration *run, const struct item *item, const json_t *config);
json_t *translate_devices(struct migration *run, const json_t *devices);
/* Builds item->wanted from item->record. */
void translate_item(struct migration *run, struct item *item);
/* Returns the member-specific keys of a network for a destination member (NULL on a standalone server). */
json_t *translate_member_config(const struct migration *run, const struct item *network, const char *member);
/* Whether the destination's object has the wanted settings. Descriptions and generated keys are ignored. */
bool translate_matches(struct migration *run, const struct item *item);

/* ---- plan.c, checks.c, rules.c ---- */

/* Fails only for invalid flags. What cannot be migrated is recorded in the objects' `problems`. */
int plan_make(struct migration *run, struct error *err);
/* Returns the number of objects that have problems. */
size_t plan_print(const struct migration *run);
/* Returns the custom volume of the source that a device of `user` attaches, or NULL. */
struct item *plan_attached_volume(struct migration *run, const struct item *user, const json_t *device);
/* Checks an object that will be written against the state of both servers. */
void checks_apply(struct migration *run, struct item *item);
/* Checks an object that will be written against the server's validation rules. */
void rules_apply(struct migration *run, struct item *item);
bool rules_is_member_key(const char *network_key);
/* Whether an address is in the subnet of a network's ipv4.address or ipv6.address. */
bool rules_subnet_contains(const char *subnet, const char *address);

/* ---- objects.c, cutover.c ---- */

/* Creates or replaces an object other than an instance or a volume. */
int object_write(struct migration *run, struct item *item, struct error *err);
/* Migrates the instances and volumes that have this leader. */
int cutover_group(struct migration *run, const struct item *leader, struct error *err);

#endif
