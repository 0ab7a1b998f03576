/* What the leader knows of the contents of the targets, without asking them. It reads each target's catalog now and
 * then, and in between hears from the operations. A new leader starts from the catalogs. */
#ifndef COVEY_SERVER_BACKUPS_INVENTORY_H
#define COVEY_SERVER_BACKUPS_INVENTORY_H

#include "server/model/backups/backup_catalog.h"

struct stored_object {
    const char *target;
    enum stored_kind kind;
    int64_t id; /* the row of the instance or volume; 0 for the database */
};

/* Reads the catalogs that are outdated, and forgets removed targets. Blocks. For the watch's rounds. */
void inventory_refresh(void);
/* Whether the clock has been set, or a result has arrived, since the last call. Never blocks. */
bool inventory_take_news(void);

/* The remaining functions never block, and copy their texts into the arena. */

struct object_state {
    int64_t newest_ms;   /* of the backup that a recovery would use; 0 if there is none, or its time is in the future */
    const char *failure; /* of the last backup under this leader, or NULL */
    const char *unlisted; /* why the target's catalog could not be read, or NULL */
    bool is_absent;       /* the target has been listed, and has no backup of the object, not even a flawed one */
};
struct object_state inventory_state_of(const struct stored_object *object, struct arena *arena);

/* Whether this leader has read the catalog of every target at least once. */
bool inventory_is_complete(void);

/* Whether it has read them all, and the last attempt has succeeded for each. */
bool inventory_has_all_targets(struct arena *arena);

struct newest_backup {
    const char *target; /* NULL if none is known */
    int64_t created_ms;
    int64_t before_ms; /* if later backups are damaged or incomplete: the `before` that selects this one; else 0 */
};
/* Lists the object's newest backup in each target that has one. Those from before a restore count too. */
size_t inventory_list_newest(enum stored_kind kind, int64_t id, struct arena *arena, struct newest_backup **out);

struct future_backups {
    const char *target;
    const char *key; /* of one of them */
    size_t count;
};
/* Lists the targets that have backups with a time in the future. */
size_t inventory_list_future(struct arena *arena, struct future_backups **out);

struct emptied_object {
    struct stored_object object;
    const char *backup; /* the key of its last backup with contents */
};
size_t inventory_list_emptied(struct arena *arena, struct emptied_object **out);

struct flawed_object {
    struct stored_object object;
    struct backup_flaw flaw;
};
/* Lists the objects whose last backup in a target has a flaw, except the volumes whose instance has it too. */
size_t inventory_list_flawed(struct arena *arena, struct flawed_object **out);
/* Whether another target has a later backup of the object, and that has no flaw. */
bool inventory_has_later_sound(const struct stored_object *object, int64_t created_ms);

/* Call this before a backup is stored. Its success outdates the catalogs if it begins or ends a flaw. */
void inventory_note_facts(const struct stored_object *object, bool is_inconsistent);
void inventory_note_success(const struct stored_object *object, int64_t created_ms);
void inventory_note_failure(const struct stored_object *object, const char *text);
void inventory_note_change(void); /* all catalogs are outdated */

#endif
