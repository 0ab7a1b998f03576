/* The catalog: what the backups in a target are worth, which one a request gets, and which ones retention deletes
 * (docs/design/backup-catalog.md). Pure. Results point into the given list, or live in the given arena.
 *
 * An object is an instance, a custom volume or the database, and its history is its backups. A set is the backup of an
 * instance together with those of its volumes that have the same time. */
#ifndef COVEY_SERVER_MODEL_BACKUP_CATALOG_H
#define COVEY_SERVER_MODEL_BACKUP_CATALOG_H

#include "bucket_rules.h"
#include "retention.h"
#include "verdict.h"

enum { CATALOG_CLOCK_TOLERANCE_MS = 5 * 60 * 1000 }; /* a time that is less far ahead does not lie in the future */

/* Why retention keeps a backup, whatever its rule says. */
enum backup_hold {
    HOLD_NONE,
    HOLD_LAST_TRUSTED,
    HOLD_LAST_CONSISTENT,
    HOLD_LAST_WHOLE,
    HOLD_LAST_REHEARSED,
    HOLD_LAST_CONTENTS
};

/* What was known when a backup was made. All zero for an ordinary backup, and for those of versions before 0.4. */
struct backup_facts {
    int64_t order;           /* its place among the cluster's backups, if that is not its time */
    int64_t volumes;         /* of an instance: how many were backed up with it */
    int64_t other_volumes;   /* of an instance: how many attached ones were not */
    bool empty;              /* the root or volume had no contents */
    bool emptied;            /* it is empty, and an earlier backup has found contents */
    bool is_spool;           /* protection.keep_last_contents was off */
    bool holds_rehearsed;    /* the instance's rehearsals were scheduled or failing */
    const char *consistency; /* see consistency.h; may be NULL */
    const char *omitted;     /* see omissions.h; may be NULL */
    bool unmeasured;         /* it could not be determined whether the root or volume had contents */
    bool is_suspect;         /* it has found a silent change, or the warning about one was not acknowledged yet */
    bool is_directory;       /* the volume is an existing directory on NFS, which can only be read in place */
};

struct stored {
    const char *key;
    int64_t size;
    struct stored_name name;
    const char *target; /* the name of the target that has it; may be NULL */
    /* After catalog_adopt(): the name in its key, if `name` is that of a present object. Otherwise NULL. */
    const struct stored_name *made_as;
    bool has_expiry; /* it is deleted on a date, whatever holds it */

    /* From its marks; see catalog_read_marks(). */
    struct backup_facts facts;
    bool passed_rehearsal, failed_rehearsal; /* if both are set, the failure came last */
    const char **marks;                      /* their keys */
    size_t mark_count;

    struct verdict verdict; /* of the last verification; all zero until that was read */

    /* From catalog_build(). */
    int64_t order;           /* a later backup of its cluster has a greater one, whatever the clocks showed */
    bool is_future;          /* its time lies in the future */
    struct stored *instance; /* the instance's backup in its set, which may be itself; NULL without a set */
    struct stored **volumes; /* of an instance: the other backups in its set */
    size_t volume_count;
    bool is_whole;  /* not known to be damaged; for an instance, its set is also complete and not known to be damaged */
    bool is_newest; /* the result of catalog_choose() for its object */
    enum backup_hold hold;
    const struct stored *held_for; /* the backup in its set that has the reason for the hold, which may be itself */
    bool is_last_contents;         /* its object is known to have lost all contents since, which is a condition */

    bool is_expired; /* from catalog_expire() */
};

struct backup_catalog {
    struct stored *backups;
    size_t count;
    int64_t now_ms;
    struct stored **by_object; /* the histories, each from its last backup to its first */
};

/* ---- catalog_marks.c ----
 * A list of a target has only names, so facts are the names of small objects: the marks of a backup. */

#define CATALOG_MARKS "marks/"                    /* below the ID of a cluster */
#define MARK_CRASH_CONSISTENT ".crash-consistent" /* follows the backup's own key, where version 0.3 expects it */
#define MARK_REHEARSAL_PASSED ".rehearsal-passed"
#define MARK_REHEARSAL_FAILED ".rehearsal-failed"

/* The directory with the marks of all backups of the object. `name` must have the cluster's ID that its key has. */
const char *catalog_mark_directory(const struct stored_name *name, struct arena *arena);
/* The key of the backup's mark with this ending. "." gives the beginning that all of them share. */
const char *catalog_mark_key(const struct stored_name *name, const char *ending, struct arena *arena);
/* Returns the ending of the mark with these facts, or "" if they need none. Crash consistency is not among them. */
const char *catalog_facts_mark(const struct backup_facts *facts, struct arena *arena);
/* `objects` has keys and sizes, and is ordered by key. Sets *backups to those that are backups, with their names. */
size_t catalog_find_backups(const struct stored *objects, size_t count, struct arena *arena, struct stored **backups);
/* Adds what the marks among such objects say to a backup. */
void catalog_read_marks(struct stored *backup, const struct stored *objects, size_t count, struct arena *arena);

/* ---- backup_catalog.c ---- */

/* Completes the backups, which keep their places. Each needs at least `key` and `name`. Call it again after a change of
 * names or verdicts. A set whose volumes are not in the list counts as incomplete. */
struct backup_catalog catalog_build(struct stored *backups, size_t count, int64_t now_ms, struct arena *arena);

/* The same as `order`, for a backup that is in no catalog. */
int64_t stored_order(const struct stored *backup);
/* IDs survive a rename, but another copy of the database may have used them again. */
bool stored_same_object(const struct stored_name *a, const struct stored_name *b);
bool stored_same_name(const struct stored_name *a, const struct stored_name *b);
/* Orders by kind, project, pool and name. */
int stored_compare_names(const struct stored_name *a, const struct stored_name *b);
static inline const struct stored_name *stored_made_as(const struct stored *backup)
{
    return backup->made_as != NULL ? backup->made_as : &backup->name;
}
/* Returns the backup with this key, or NULL. */
struct stored *catalog_entry(const struct backup_catalog *catalog, const char *key);
/* Sets *out to the backups of an object, from the last one to the first, and returns their number. */
size_t catalog_history(const struct backup_catalog *catalog, const struct stored_name *object, struct stored ***out);
/* How many backups of volumes the set of an instance has lost. */
int64_t catalog_missing_volumes(const struct stored *backup);
/* Returns the backup or, for an instance, a backup in its set that is damaged; otherwise NULL. */
const struct stored *catalog_damaged_part(const struct stored *backup);

/* Whether the backup shows no single instant, although it could have. */
bool catalog_facts_are_flawed(const struct backup_facts *facts);
/* Whether that holds for the backup or, for an instance, for a backup in its set. */
bool catalog_is_inconsistent(const struct stored *backup);
/* Whether the backup is whole and consistent, and no verification has failed to read it. */
bool catalog_is_sound(const struct stored *backup);

/* What is wrong with the last backup of an object. Damage is not included, because the verdicts report it. */
struct backup_flaw {
    int64_t created_ms;      /* of that backup; 0 if it has no flaw */
    int64_t missing_volumes; /* 0 if the backup is only inconsistent */
    const char *sound;       /* the key of the last sound backup, or NULL */
    bool is_of_set;          /* the last backup of an instance has the flaw too, because they form a set */
};
struct backup_flaw catalog_find_flaw(const struct backup_catalog *catalog, const struct stored_name *object);

/* `order` for a backup that was requested at `created_ms`. `highest` is the greatest order in the target so far. */
int64_t catalog_next_order(int64_t highest, int64_t created_ms, int64_t now_ms);

/* The word of the API. */
const char *backup_hold_name(enum backup_hold hold);
/* Returns a sentence that says why retention keeps the backup, or "". */
const char *catalog_explain_hold(const struct stored *backup, struct arena *arena);

/* ---- catalog_choice.c ---- */

enum catalog_match { CATALOG_NO_MATCH, CATALOG_OTHER_CLUSTER, CATALOG_SAME_NAME, CATALOG_SAME_OBJECT };

struct catalog_query {
    struct stored_name wanted;     /* with the cluster and the epoch that ask; `id` is 0 if no object has the name */
    const char *cluster;           /* only IDs that begin with this; may be NULL */
    int64_t before_ms;             /* only earlier backups; INT64_MAX for all */
    enum catalog_match least;      /* the weakest match that counts */
    const struct stored **skipped; /* no backup of their objects counts */
    size_t skipped_count;
};

/* Backups with a time in the future count only if there are no others. */
struct catalog_choice {
    const struct stored *backup;     /* the last whole one, or else `last`; NULL if none matches */
    const struct stored *last;       /* the last one, which may be damaged or incomplete */
    const struct stored *future;     /* one that was made after `last`, but whose time lies in the future; or NULL */
    const struct stored *consistent; /* if `backup` is inconsistent: its object's last whole one that is not; or NULL */
    const struct stored *rival;      /* one of a second cluster that matches as well, or NULL */
    enum catalog_match match;
};

/* Chooses among the backups with the best match. */
struct catalog_choice catalog_choose(const struct backup_catalog *catalog, const struct catalog_query *query,
                                     struct arena *arena);
/* Chooses among backups that are ordered from the last to the first. */
struct catalog_choice catalog_choose_among(struct stored *const *history, size_t count, int64_t before_ms);
/* Chooses the backup of a volume for that of an instance: the one in its set. Without such a backup, the instance's
 * last backup goes with the volume's last one, and an earlier one with the nearest. `accepts` selects the backups of
 * the volume. Returns NULL if there is none. */
const struct stored *catalog_choose_volume(const struct backup_catalog *catalog, const struct stored *instance,
                                           int64_t before_ms, bool (*accepts)(const struct stored *backup, void *ud),
                                           void *ud, struct arena *arena);

struct catalog_note {
    const char *text;
    bool incomplete; /* the result lacks data */
};
struct catalog_notes {
    struct catalog_note *items;
    size_t count;
};
/* Appends a note. `text` must live as long as the notes. */
void catalog_note(struct catalog_notes *notes, bool incomplete, struct arena *arena, const char *text);
/* Appends the reasons why later backups were passed over. */
void catalog_explain_choice(const struct catalog_choice *choice, struct catalog_notes *notes, struct arena *arena);
/* Appends the reason why `consistent` is used instead of `backup`. */
void catalog_explain_consistent(const struct catalog_choice *choice, struct catalog_notes *notes, struct arena *arena);
/* Appends a note if the chosen backup is not whole. */
void catalog_explain_last_resort(const struct stored *chosen, struct catalog_notes *notes, struct arena *arena);
/* Appends the reservations about a backup and its set, such as a failed rehearsal or missing metadata. */
void catalog_explain_backup(const struct backup_catalog *catalog, const struct stored *backup,
                            struct catalog_notes *notes, struct arena *arena);
/* The same for one backup of a set. */
void catalog_explain_part(const struct backup_catalog *catalog, const struct stored *part, struct catalog_notes *notes,
                          struct arena *arena);
/* Why a backup is not whole, such as "is damaged"; otherwise "". */
const char *catalog_flaw(const struct stored *backup, struct arena *arena);
/* Such as "instance web" or "volume local/data". */
const char *stored_subject(const struct stored_name *name, struct arena *arena);
/* Such as "2026/01/07 23:00 UTC". */
const char *stored_time_text(const struct stored *backup, struct arena *arena);

/* ---- catalog_retention.c ---- */

struct catalog_rule {
    const char *fresh; /* the key of the scheduled backup that was just stored */
    struct retention keep;
    /* For a volume whose instance keeps failing: the time at which these attempts began. Otherwise 0. Their backups
     * replace each other instead of displacing earlier ones. */
    int64_t attempts_ms;
    const int64_t *running_ms; /* the times of sets that are still being made, and may lack their instance so far */
    size_t running_count;
    int64_t (*east_s)(int64_t unix_ms); /* local time minus UTC */
};

/* Sets `is_expired` of the earlier backups in the directory of `fresh` that nothing keeps. A volume's backup stays with
 * that of its instance, so apply the rule of an instance before those of its volumes. */
void catalog_expire(const struct backup_catalog *catalog, const struct catalog_rule *rule, struct arena *arena);

#endif
