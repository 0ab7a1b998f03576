/* The names of marks (docs/reference/backup-format.md). See backup_catalog.h. */
#include "backup_catalog.h"

#include "consistency.h"
#include <inttypes.h>
#include <stdcountof.h>
#include <stddef.h>
#include <string.h>

#define FACTS_MARK ".facts" /* followed by "_WORD" or "_WORD-VALUE" for each fact */

static const struct {
    const char *word;
    size_t offset;
} numbers[] = {{"order-", offsetof(struct backup_facts, order)},
               {"volumes-", offsetof(struct backup_facts, volumes)},
               {"others-", offsetof(struct backup_facts, other_volumes)}},
  flags[] = {{"empty", offsetof(struct backup_facts, empty)},
             {"emptied", offsetof(struct backup_facts, emptied)},
             {"unmeasured", offsetof(struct backup_facts, unmeasured)},
             {"spool", offsetof(struct backup_facts, is_spool)},
             {"suspect", offsetof(struct backup_facts, is_suspect)},
             {"directory", offsetof(struct backup_facts, is_directory)},
             {"rehearses", offsetof(struct backup_facts, holds_rehearsed)}};

static int64_t *number_at(struct backup_facts *facts, size_t index)
{
    return (int64_t *)(void *)((char *)facts + numbers[index].offset);
}

static bool *flag_at(struct backup_facts *facts, size_t index)
{
    return (bool *)((char *)facts + flags[index].offset);
}

/* Marks are kept apart, so a script that takes the last file in the directory of a backup still gets a backup. */
const char *catalog_mark_directory(const struct stored_name *name, struct arena *arena)
{
    const char *own = stored_directory(name, arena);
    return arena_printf(arena, "%.*s/" CATALOG_MARKS "%s_%" PRIu64 "_%" PRId64 "/", (int)strcspn(own, "/"), own,
                        stored_kind_name(name->kind), name->epoch, name->id);
}

const char *catalog_mark_key(const struct stored_name *name, const char *ending, struct arena *arena)
{
    return arena_printf(arena, "%s%" PRId64 "%s", catalog_mark_directory(name, arena), name->created_ms, ending);
}

const char *catalog_facts_mark(const struct backup_facts *facts, struct arena *arena)
{
    struct backup_facts copy = *facts;
    const char *words = "";
    for (size_t i = 0; i < countof(numbers); i++) {
        if (*number_at(&copy, i) > 0) {
            words = arena_printf(arena, "%s_%s%" PRId64, words, numbers[i].word, *number_at(&copy, i));
        }
    }
    for (size_t i = 0; i < countof(flags); i++) {
        if (*flag_at(&copy, i)) {
            words = arena_printf(arena, "%s_%s", words, flags[i].word);
        }
    }
    if (str_eq(facts->consistency, CONSISTENCY_NONE)) {
        words = arena_printf(arena, "%s_inconsistent", words);
    }
    for (char *rest = str_empty(facts->omitted) ? NULL : arena_strdup(arena, facts->omitted); rest != NULL;) {
        words = arena_printf(arena, "%s_no-%s", words, strsep(&rest, ","));
    }
    return *words != '\0' ? arena_printf(arena, FACTS_MARK "%s", words) : "";
}

/* A word of a later version is ignored. */
static void read_fact(const char *word, struct backup_facts *facts, struct arena *arena)
{
    for (size_t i = 0; i < countof(numbers); i++) {
        int64_t value = 0;
        if (str_prefix(word, numbers[i].word) &&
            parse_i64(word + strlen(numbers[i].word), 0, INT64_MAX / 2, &value) == 0) {
            *number_at(facts, i) = value;
        }
    }
    for (size_t i = 0; i < countof(flags); i++) {
        if (str_eq(word, flags[i].word)) {
            *flag_at(facts, i) = true;
        }
    }
    if (str_eq(word, "inconsistent")) {
        facts->consistency = CONSISTENCY_NONE;
    }
    if (str_prefix(word, "no-")) {
        const char *kind = word + strlen("no-");
        facts->omitted = facts->omitted != NULL ? arena_printf(arena, "%s,%s", facts->omitted, kind) : kind;
    }
}

/* Returns false if `suffix` is not that of a mark. An unfinished upload in a directory has a "+" in its name. */
static bool read_mark(const char *suffix, struct stored *backup, struct arena *arena)
{
    if (str_eq(suffix, MARK_REHEARSAL_PASSED)) {
        backup->passed_rehearsal = true;
    } else if (str_eq(suffix, MARK_REHEARSAL_FAILED)) {
        backup->failed_rehearsal = true;
    } else if (str_prefix(suffix, FACTS_MARK "_") &&
               suffix[1 + strspn(suffix + 1, "abcdefghijklmnopqrstuvwxyz0123456789-_")] == '\0') {
        for (char *rest = arena_strdup(arena, suffix + strlen(FACTS_MARK "_")); rest != NULL;) {
            read_fact(strsep(&rest, "_"), &backup->facts, arena);
        }
    } else {
        return false;
    }
    return true;
}

static void add_mark(struct stored *backup, const char *key, struct arena *arena)
{
    backup->marks = arena_grow(arena, backup->marks, backup->mark_count, sizeof key);
    backup->marks[backup->mark_count++] = key;
}

/* The index of the first object whose key is not less than `key`. */
static size_t first_from(const struct stored *objects, size_t count, const char *key)
{
    size_t first = 0;
    while (first < count) {
        const size_t middle = first + (count - first) / 2;
        if (strcmp(objects[middle].key, key) < 0) {
            first = middle + 1;
        } else {
            count = middle;
        }
    }
    return first;
}

void catalog_read_marks(struct stored *backup, const struct stored *objects, size_t count, struct arena *arena)
{
    struct arena scratch;
    arena_init(&scratch);
    const char *start = catalog_mark_key(&backup->name, ".", &scratch);
    for (size_t i = first_from(objects, count, start); i < count && str_prefix(objects[i].key, start); i++) {
        if (read_mark(objects[i].key + strlen(start) - 1, backup, arena)) {
            add_mark(backup, objects[i].key, arena);
        }
    }
    arena_clear(&scratch);
}

size_t catalog_find_backups(const struct stored *objects, size_t count, struct arena *arena, struct stored **backups)
{
    size_t found = 0;
    *backups = arena_alloc(arena, (count + 1) * sizeof **backups);
    for (size_t i = 0; i < count; i++) {
        struct stored backup = {.key = objects[i].key, .size = objects[i].size};
        if (!stored_parse(backup.key, arena, &backup.name)) {
            continue;
        }
        for (size_t k = i + 1; k < count && str_prefix(objects[k].key, backup.key); k++) {
            if (str_eq(objects[k].key + strlen(backup.key), MARK_CRASH_CONSISTENT)) {
                backup.facts.consistency = CONSISTENCY_CRASH;
                add_mark(&backup, objects[k].key, arena);
            }
        }
        (*backups)[found++] = backup;
    }
    return found;
}
