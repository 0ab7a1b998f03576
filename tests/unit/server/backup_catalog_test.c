/* The catalog of backups: marks, order, sets, choice and retention. Each test describes a target by its keys. */
#include "server/model/backups/catalog_restore.h"
#include "server/model/backups/catalog_superseded.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define CLUSTER "11111111-2222-3333-4444-555555555555"
#define SERVER "aaaaaaaaaaaaaaaa"
#define DAY_MS INT64_C(86400000)
#define FIRST_MS INT64_C(1767236400000) /* Thursday, 2026-01-01, at 03:00 UTC */

enum { OBJECTS_MAX = 256, WEB = 1, DB = 2, DATA = 1, WAL = 2 };

static struct target {
    struct arena arena;
    const char *keys[OBJECTS_MAX], *with_verdict[OBJECTS_MAX];
    struct verdict verdicts[OBJECTS_MAX];
    size_t count, verdict_count;
    const char *cluster;
    uint64_t epoch;
    int64_t highest, today;
    struct backup_catalog catalog;
} target;

static int set_up(void **state)
{
    target = (struct target){.cluster = CLUSTER, .epoch = 1, .today = 1000};
    arena_init(&target.arena);
    return 0;
}

static int tear_down(void **state)
{
    arena_clear(&target.arena);
    return 0;
}

/* ---- a simulated target ---- */

static int64_t at(int64_t day)
{
    return FIRST_MS + day * DAY_MS;
}

static struct stored_name name_of(enum stored_kind kind, const char *name, int64_t id, int64_t day)
{
    return (struct stored_name){.cluster = target.cluster,
                                .kind = kind,
                                .project = kind <= STORED_VOLUME ? "default" : "",
                                .pool = kind == STORED_VOLUME ? "local" : "",
                                .name = name,
                                .created_ms = at(day),
                                .epoch = target.epoch,
                                .id = id,
                                .scheduled = true};
}

static void put(const char *key, const char *suffix)
{
    assert_true(target.count < OBJECTS_MAX);
    target.keys[target.count++] = arena_printf(&target.arena, "%s%s", key, suffix);
}

static const char *mark_key(const char *key, const char *ending)
{
    struct stored_name name = {0};
    assert_true(stored_parse(key, &target.arena, &name));
    return catalog_mark_key(&name, ending, &target.arena);
}

static void mark(const char *key, const char *ending)
{
    put(mark_key(key, ending), "");
}

static const char *store(struct stored_name name, struct backup_facts facts)
{
    const char *key = stored_key(&name, &target.arena);
    const int64_t order = catalog_next_order(target.highest, name.created_ms, name.created_ms);
    target.highest = order > target.highest ? order : target.highest;
    facts.order = order != name.created_ms ? order : 0;
    put(key, "");
    const char *ending = catalog_facts_mark(&facts, &target.arena);
    if (*ending != '\0') {
        mark(key, ending);
    }
    return key;
}

static const char *web(int64_t day, struct backup_facts facts)
{
    return store(name_of(STORED_INSTANCE, "web", WEB, day), facts);
}

static const char *plain(int64_t day)
{
    return web(day, (struct backup_facts){0});
}

static const char *volume(int64_t id, int64_t day, struct backup_facts facts)
{
    return store(name_of(STORED_VOLUME, id == DATA ? "data" : "wal", id, day), facts);
}

/* Stores web with both volumes. */
static const char *set(int64_t day, struct backup_facts of_data)
{
    volume(DATA, day, of_data);
    volume(WAL, day, (struct backup_facts){0});
    return web(day, (struct backup_facts){.volumes = 2});
}

static const char *key_of(enum stored_kind kind, const char *name, int64_t id, int64_t day)
{
    const struct stored_name parsed = name_of(kind, name, id, day);
    return stored_key(&parsed, &target.arena);
}

static void remove_key(const char *key)
{
    size_t kept = 0;
    for (size_t i = 0; i < target.count; i++) {
        if (!str_eq(target.keys[i], key) && !str_prefix(target.keys[i], mark_key(key, "."))) {
            target.keys[kept++] = target.keys[i];
        }
    }
    target.count = kept;
}

static const struct verdict good = {VERDICT_GOOD, "", .attempted = true};
static const struct verdict unread = {VERDICT_NOT_CHECKED, "Access Denied", .failed = true, .attempted = true};

static void set_verdict(const char *key, struct verdict verdict)
{
    target.verdicts[target.verdict_count] = verdict;
    target.with_verdict[target.verdict_count++] = key;
}

static void damage(const char *key)
{
    set_verdict(key, (struct verdict){VERDICT_DAMAGED, "", .attempted = true});
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(((const struct stored *)a)->key, ((const struct stored *)b)->key);
}

static struct backup_catalog *list(void)
{
    struct stored *all = arena_alloc(&target.arena, (target.count + 1) * sizeof *all), *objects = NULL;
    for (size_t i = 0; i < target.count; i++) {
        all[i].key = target.keys[i];
    }
    qsort(all, target.count, sizeof *all, compare_keys);
    const size_t count = catalog_find_backups(all, target.count, &target.arena, &objects);
    for (size_t i = 0; i < count; i++) {
        catalog_read_marks(&objects[i], all, target.count, &target.arena);
        for (size_t k = 0; k < target.verdict_count; k++) {
            if (str_eq(objects[i].key, target.with_verdict[k])) {
                objects[i].verdict = target.verdicts[k];
            }
        }
    }
    target.catalog = catalog_build(objects, count, at(target.today), &target.arena);
    return &target.catalog;
}

static const struct stored *entry(const char *key)
{
    const struct stored *found = catalog_entry(list(), key);
    assert_non_null(found);
    return found;
}

static struct catalog_choice choose_before(int64_t before_ms)
{
    const struct catalog_query query = {.wanted = name_of(STORED_INSTANCE, "web", WEB, 0), .before_ms = before_ms};
    return catalog_choose(list(), &query, &target.arena);
}

static struct catalog_choice choose(void)
{
    return choose_before(INT64_MAX);
}

static int64_t utc(int64_t unix_ms)
{
    return 0;
}

static void apply(struct catalog_rule rule)
{
    const struct backup_catalog *catalog = list();
    rule.east_s = utc;
    catalog_expire(catalog, &rule, &target.arena);
    for (size_t i = 0; i < catalog->count; i++) {
        if (catalog->backups[i].is_expired) {
            remove_key(catalog->backups[i].key);
        }
    }
}

static void prune(const char *fresh, struct retention keep)
{
    apply((struct catalog_rule){.fresh = fresh, .keep = keep});
}

static void nightly_set(int64_t day, struct backup_facts of_data, int64_t keep)
{
    prune(set(day, of_data), (struct retention){keep});
    prune(key_of(STORED_VOLUME, "data", DATA, day), (struct retention){keep});
    prune(key_of(STORED_VOLUME, "wal", WAL, day), (struct retention){keep});
}

/* The days of the backups with this name, in the order of their keys. */
static const char *days(const char *name)
{
    const struct backup_catalog *catalog = list();
    const char *text = "";
    for (size_t i = 0; i < catalog->count; i++) {
        if (str_eq(catalog->backups[i].name.name, name)) {
            text = arena_printf(&target.arena, "%s%s%lld", text, *text != '\0' ? " " : "",
                                (long long)((catalog->backups[i].name.created_ms - FIRST_MS) / DAY_MS));
        }
    }
    return text;
}

static void assert_note(const struct catalog_notes *notes, const char *part, bool incomplete)
{
    for (size_t i = 0; i < notes->count; i++) {
        if (strstr(notes->items[i].text, part) != NULL) {
            assert_int_equal(notes->items[i].incomplete, incomplete);
            return;
        }
    }
    fail_msg("None of %zu notes has \"%s\"", notes->count, part);
}

/* ---- marks ---- */

static void an_ordinary_backup_has_no_mark(void **state)
{
    web(0, (struct backup_facts){.consistency = "filesystem", .omitted = ""});
    plain(1);
    assert_int_equal(target.count, 2);
}

static void marks_carry_all_facts(void **state)
{
    const char *omitted = "security-labels,privileged-attributes,file-flags,device-nodes";
    plain(9);
    const char *key = web(0, (struct backup_facts){0, 64, 64, true, true, true, true, "none", omitted});
    mark(key, MARK_REHEARSAL_PASSED);
    const struct stored *read = entry(key);
    assert_int_equal(read->order, at(9) + 1);
    assert_true(read->facts.volumes == 64 && read->facts.other_volumes == 64);
    assert_true(read->facts.empty && read->facts.emptied && read->facts.is_spool && read->facts.holds_rehearsed);
    assert_string_equal(read->facts.consistency, "none");
    assert_string_equal(read->facts.omitted, omitted);
    assert_true(read->passed_rehearsal && !read->failed_rehearsal);
    assert_int_equal(read->mark_count, 2);
    assert_true(strlen(strrchr(read->marks[0], '/')) < 230); /* a file name, with the ending of an unfinished upload */
}

static void other_objects_are_no_marks(void **state)
{
    struct stored_name unused;
    const char *key = plain(0), *empty = plain(1);
    mark(empty, ".facts_empty_of-a-later-version");
    put(empty, MARK_CRASH_CONSISTENT);
    mark(key, ".facts_empty+partial-1");
    mark(key, ".facts_order-x");
    mark(key_of(STORED_VOLUME, "web", WEB, 0), ".facts_empty");
    assert_int_equal(list()->count, 2);
    assert_true(!entry(key)->facts.empty && entry(key)->order == at(0) && entry(empty)->facts.empty);
    assert_string_equal(entry(empty)->facts.consistency, "crash");
    assert_false(stored_parse(mark_key(empty, ".facts_empty"), &target.arena, &unused)); /* version 0.3 skips it */
}

/* ---- clocks ---- */

static void order_follows_the_clock_only_forward(void **state)
{
    assert_int_equal(catalog_next_order(at(0), at(1), at(1)), at(1));
    assert_int_equal(catalog_next_order(at(1) + 5, at(1), at(1) + 9), at(1)); /* requested together */
    assert_int_equal(catalog_next_order(at(2), at(1), at(1)), at(2) + 1);
    assert_int_equal(catalog_next_order(at(2), at(1), at(3)), at(2) + 1); /* a leader with a right clock took over */
}

static void a_future_backup_is_not_the_newest(void **state)
{
    struct catalog_notes notes = {0};
    const char *before = plain(0), *future = plain(400);
    target.today = 1;
    const struct catalog_choice choice = choose();
    assert_string_equal(choice.backup->key, before);
    catalog_explain_choice(&choice, &notes, &target.arena);
    assert_note(&notes, future, false);
    assert_true(entry(future)->is_future && !entry(future)->is_newest);

    const char *after = plain(1);
    assert_string_equal(choose().backup->key, after);
    assert_null(choose().future);
    target.today = 401;
    assert_string_equal(choose().backup->key, after);
}

static void a_clock_that_is_behind_hides_nothing(void **state)
{
    struct catalog_notes notes = {0};
    plain(500);
    const char *second = plain(501);
    target.today = 0;
    assert_string_equal(choose().backup->key, second);
    catalog_explain_backup(&target.catalog, choose().backup, &notes, &target.arena);
    assert_note(&notes, "future", false);

    const char *third = plain(0);
    target.today = 502;
    notes = (struct catalog_notes){0};
    catalog_explain_backup(&target.catalog, entry(third), &notes, &target.arena);
    assert_note(&notes, "may be more recent than its date", false);
    assert_string_equal(choose().backup->key, third);
    assert_string_equal(choose_before(at(501)).backup->key, key_of(STORED_INSTANCE, "web", WEB, 500));
}

static void retention_deletes_a_future_backup_in_its_turn(void **state)
{
    target.today = 400;
    prune(plain(0), (struct retention){2});
    prune(plain(400), (struct retention){2});
    target.today = 1;
    prune(plain(1), (struct retention){2});
    assert_string_equal(days("web"), "0 1 400");
    target.today = 2;
    prune(plain(2), (struct retention){2});
    assert_string_equal(days("web"), "1 2");
}

static void wrong_clocks_do_not_empty_the_periods(void **state)
{
    const struct retention keep = {.last = 1, .daily = 3};
    for (target.today = 500; target.today < 504; target.today++) {
        prune(plain(target.today), keep);
    }
    target.today = 0;
    prune(plain(0), keep);
    assert_string_equal(days("web"), "0 501 502 503");
    target.today = 900;
    prune(plain(900), keep);
    target.today = 505;
    prune(plain(505), keep);
    assert_string_equal(days("web"), "502 503 505 900");
}

/* ---- choice ---- */

static void the_object_beats_its_name(void **state)
{
    const char *renamed = store(name_of(STORED_INSTANCE, "old", WEB, 0), (struct backup_facts){0});
    const char *namesake = store(name_of(STORED_INSTANCE, "web", 7, 1), (struct backup_facts){0});
    assert_string_equal(choose().backup->key, renamed);
    target.epoch = 2; /* a recovered database may have used the ID again */
    assert_string_equal(choose().backup->key, namesake);
    assert_int_equal(choose().match, CATALOG_SAME_NAME);
    const struct catalog_query strict = {name_of(STORED_INSTANCE, "web", WEB, 0), NULL, INT64_MAX, CATALOG_SAME_OBJECT};
    assert_null(catalog_choose(list(), &strict, &target.arena).backup);
    target.cluster = SERVER;
    assert_true(choose().match == CATALOG_OTHER_CLUSTER && choose().rival == NULL);
    plain(2);
    target.cluster = "another";
    assert_non_null(choose().rival);
}

static void flawed_sets_are_passed_over(void **state)
{
    struct catalog_notes notes = {0};
    const char *whole = set(0, (struct backup_facts){0});
    set(1, (struct backup_facts){0});
    const char *last = set(2, (struct backup_facts){0});
    damage(key_of(STORED_VOLUME, "wal", WAL, 1));
    remove_key(key_of(STORED_VOLUME, "data", DATA, 2));
    const struct catalog_choice choice = choose();
    assert_string_equal(choice.backup->key, whole);
    assert_string_equal(choice.last->key, last);
    catalog_explain_choice(&choice, &notes, &target.arena);
    assert_note(&notes, "has lost 1 of its volumes", false);
    assert_int_equal(entry(whole)->hold, HOLD_LAST_WHOLE);
    damage(whole);
    assert_string_equal(choose().backup->key, last);
}

static bool is_data(const struct stored *backup, void *ud)
{
    return str_eq(backup->name.name, "data");
}

static int64_t day_of_data_for(const char *instance)
{
    const struct stored *backup = entry(instance);
    const struct stored *found =
        catalog_choose_volume(&target.catalog, backup, INT64_MAX, is_data, NULL, &target.arena);
    return (found->name.created_ms - FIRST_MS) / DAY_MS;
}

static void a_volume_comes_from_the_set_or_from_nearby(void **state)
{
    const char *with = set(0, (struct backup_facts){0}), *early = plain(10);
    volume(DATA, 11, (struct backup_facts){0});
    const char *last = plain(20);
    volume(DATA, 21, (struct backup_facts){0});
    volume(DATA, 30, (struct backup_facts){0});
    assert_true(day_of_data_for(with) == 0 && day_of_data_for(early) == 11 && day_of_data_for(last) == 30);
}

/* ---- retention ---- */

static void only_earlier_scheduled_backups_of_the_object_expire(void **state)
{
    struct stored_name manual = name_of(STORED_INSTANCE, "web", WEB, 0);
    manual.scheduled = false;
    store(manual, (struct backup_facts){0});
    store(name_of(STORED_INSTANCE, "web", 7, 1), (struct backup_facts){0});
    plain(2);
    const char *fresh = plain(3);
    plain(4);
    prune(key_of(STORED_INSTANCE, "web", WEB, 9), (struct retention){1}); /* the target does not list it */
    assert_string_equal(days("web"), "0 1 2 3 4");
    prune(fresh, (struct retention){1});
    assert_string_equal(days("web"), "0 1 3 4");
}

static void volumes_stay_with_their_sets(void **state)
{
    set(0, (struct backup_facts){0});
    volume(DATA, 1, (struct backup_facts){0});
    volume(DATA, 2, (struct backup_facts){0});
    const int64_t running = at(2);
    apply((struct catalog_rule){
        .fresh = volume(DATA, 3, (struct backup_facts){0}), .keep = {1}, .running_ms = &running, .running_count = 1});
    assert_string_equal(days("data"), "0 2 3");
    nightly_set(4, (struct backup_facts){0}, 1);
    assert_string_equal(days("data"), "4");
}

static void failed_attempts_replace_each_other(void **state)
{
    for (int64_t day = 0; day < 5; day++) {
        const char *fresh = volume(DATA, day, (struct backup_facts){0});
        apply((struct catalog_rule){.fresh = fresh, .keep = {3}, .attempts_ms = day > 2 ? at(2) : 0});
    }
    assert_string_equal(days("data"), "0 1 4");
}

static void flawed_backups_displace_no_whole_one(void **state)
{
    plain(0);
    damage(plain(1));
    prune(plain(2), (struct retention){2});
    assert_string_equal(days("web"), "0 1 2");
    const char *flawed = plain(3);
    damage(flawed);
    prune(flawed, (struct retention){1});
    assert_string_equal(days("web"), "2 3");
}

static const struct backup_facts torn = {.consistency = "none"};

static void inconsistent_sets_keep_the_last_consistent_one(void **state)
{
    const struct stored_name instance = name_of(STORED_INSTANCE, "web", WEB, 0);
    const struct stored_name data = name_of(STORED_VOLUME, "data", DATA, 0);
    for (int64_t day = 1; day <= 6; day++) {
        nightly_set(day, day <= 2 ? (struct backup_facts){0} : torn, 2);
    }
    assert_string_equal(days("web"), "2 5 6");
    assert_string_equal(days("wal"), "2 5 6");
    assert_string_equal(catalog_find_flaw(list(), &instance).sound, key_of(STORED_INSTANCE, "web", WEB, 2));
    assert_true(catalog_find_flaw(list(), &data).is_of_set);
    nightly_set(7, (struct backup_facts){0}, 2);
    assert_string_equal(days("web"), "6 7");
    assert_int_equal(catalog_find_flaw(list(), &instance).created_ms, 0);
}

static void a_damaged_or_manual_backup_does_not_end_the_hold_on_consistency(void **state)
{
    struct stored_name manual = name_of(STORED_INSTANCE, "web", WEB, 4);
    manual.scheduled = false;
    plain(1);
    web(2, torn);
    damage(plain(3));
    store(manual, (struct backup_facts){0});
    prune(web(5, torn), (struct retention){1});
    assert_string_equal(days("web"), "1 4 5");
}

static void a_period_prefers_a_consistent_backup(void **state)
{
    plain(1);
    web(2, torn);
    prune(plain(40), (struct retention){.last = 1, .monthly = 2});
    assert_string_equal(days("web"), "1 40");
}

static void a_period_prefers_a_whole_backup(void **state)
{
    plain(0);
    plain(1);
    damage(plain(2));
    prune(plain(40), (struct retention){.last = 1, .monthly = 2});
    assert_string_equal(days("web"), "1 40");
}

static void the_last_rehearsed_set_stays_until_a_success(void **state)
{
    const struct backup_facts failing = {.holds_rehearsed = true};
    struct catalog_notes notes = {0};
    const char *passed = set(0, (struct backup_facts){0}), *failed = plain(1);
    mark(passed, MARK_REHEARSAL_PASSED);
    assert_int_equal(entry(passed)->hold, HOLD_NONE);
    mark(failed, MARK_REHEARSAL_FAILED);
    assert_int_equal(entry(key_of(STORED_VOLUME, "wal", WAL, 0))->hold, HOLD_LAST_REHEARSED);
    catalog_explain_backup(&target.catalog, entry(failed), &notes, &target.arena);
    assert_note(&notes, "has passed is of 2026/01/01 03:00 UTC", false);
    prune(web(2, failing), (struct retention){1});
    const char *repaired = web(3, failing);
    prune(repaired, (struct retention){1});
    assert_string_equal(days("web"), "0 3");
    mark(repaired, MARK_REHEARSAL_PASSED);
    prune(plain(4), (struct retention){1});
    assert_string_equal(days("web"), "4");
}

static void the_last_contents_stay_with_their_set(void **state)
{
    const struct backup_facts emptied = {.empty = true, .emptied = true};
    nightly_set(0, (struct backup_facts){0}, 1);
    nightly_set(1, (struct backup_facts){0}, 1);
    nightly_set(2, emptied, 1);
    nightly_set(3, emptied, 1);
    assert_string_equal(days("data"), "1 3");
    assert_string_equal(days("wal"), "1 3");
    assert_string_equal(days("web"), "1 3");
    assert_true(entry(key_of(STORED_VOLUME, "data", DATA, 1))->is_last_contents);
    assert_string_equal(catalog_explain_hold(entry(key_of(STORED_INSTANCE, "web", WEB, 1)), &target.arena),
                        "Kept with the last backup of volume local/data before the empty ones.");
    nightly_set(4, (struct backup_facts){0}, 1);
    assert_string_equal(days("web"), "1 4");
    assert_string_equal(days("data"), "1 3 4");
    assert_false(entry(key_of(STORED_VOLUME, "data", DATA, 1))->is_last_contents);
    nightly_set(5, (struct backup_facts){.empty = true, .emptied = true, .is_spool = true}, 1);
    assert_string_equal(days("data"), "5");
}

static void new_files_do_not_displace_lost_contents(void **state)
{
    const struct backup_facts emptied = {.empty = true, .emptied = true};
    for (int64_t day = 0; day < 8; day++) {
        prune(web(day, day % 2 == 1 ? emptied : (struct backup_facts){0}), (struct retention){1});
    }
    assert_string_equal(days("web"), "0 1 6 7");
    prune(plain(8), (struct retention){1});
    prune(plain(9), (struct retention){1});
    assert_string_equal(days("web"), "0 1 6 7 9");
    remove_key(key_of(STORED_INSTANCE, "web", WEB, 0));
    prune(plain(10), (struct retention){1});
    assert_string_equal(days("web"), "6 7 10");
    prune(web(11, (struct backup_facts){.is_spool = true}), (struct retention){1});
    assert_string_equal(days("web"), "11");
}

/* A backup of version 0.3 does not say whether it is empty. */
static void unknown_contents_stay_without_a_condition(void **state)
{
    const char *unknown = volume(DATA, 0, (struct backup_facts){0});
    prune(volume(DATA, 1, (struct backup_facts){.empty = true}), (struct retention){1});
    assert_true(entry(unknown)->hold == HOLD_LAST_CONTENTS && !entry(unknown)->is_last_contents);
}

static void an_unreadable_set_displaces_no_verified_one(void **state)
{
    struct catalog_notes notes = {0};
    const char *verified = set(0, (struct backup_facts){0}), *doubtful = set(1, (struct backup_facts){0});
    set_verdict(verified, good);
    set_verdict(key_of(STORED_VOLUME, "wal", WAL, 1), unread);
    catalog_explain_backup(&target.catalog, entry(doubtful), &notes, &target.arena);
    assert_note(&notes, "could not read the backup of volume local/wal (Access Denied)", false);
    assert_non_null(strstr(catalog_explain_hold(entry(verified), &target.arena), "has passed a verification"));
    for (int64_t day = 2; day < 5; day++) {
        nightly_set(day, (struct backup_facts){0}, 1);
    }
    assert_string_equal(days("web"), "0 1 4");
    assert_string_equal(days("data"), "0 1 4");
    set_verdict(key_of(STORED_INSTANCE, "web", WEB, 4), good);
    nightly_set(5, (struct backup_facts){0}, 1);
    assert_string_equal(days("web"), "5");
}

static void an_unreadable_backup_fills_no_place(void **state)
{
    plain(0);
    set_verdict(plain(1), unread);
    prune(plain(2), (struct retention){2});
    assert_string_equal(days("web"), "0 1 2");
}

static void a_later_failure_takes_back_a_passed_rehearsal(void **state)
{
    const char *passed = plain(0), *both = plain(1);
    mark(passed, MARK_REHEARSAL_PASSED);
    mark(both, MARK_REHEARSAL_PASSED);
    mark(both, MARK_REHEARSAL_FAILED);
    prune(web(2, (struct backup_facts){.holds_rehearsed = true}), (struct retention){1});
    assert_string_equal(days("web"), "0 2");
}

static void unmeasured_backups_do_not_end_the_hold_on_contents(void **state)
{
    const struct backup_facts emptied = {.empty = true, .emptied = true}, unmeasured = {.unmeasured = true};
    const char *filled = plain(0);
    prune(web(1, emptied), (struct retention){1});
    prune(web(2, unmeasured), (struct retention){1});
    prune(web(3, unmeasured), (struct retention){1});
    assert_string_equal(days("web"), "0 1 3");
    prune(web(4, emptied), (struct retention){1});
    assert_string_equal(days("web"), "0 3 4");
    assert_true(entry(filled)->is_last_contents);
    prune(plain(5), (struct retention){1});
    prune(web(6, unmeasured), (struct retention){1});
    assert_string_equal(days("web"), "0 3 4 5 6");
}

/* ---- whole clusters ---- */

#define RECORD(id, pool, name) "{\"id\": " #id ", \"project\": \"default\", " pool "\"name\": \"" name "\"}"
#define OBJECTS                                                                                                        \
    "\"volumes\": [" RECORD(1, "\"parent\": \"local\", ", "data") "," RECORD(                                          \
        2, "\"parent\": \"local\", ", "wal") "], \"instances\": [" RECORD(1, "", "web") "," RECORD(2, "", "db") "]"

enum { OF_DATA, OF_WAL, OF_WEB, OF_DB };

/* Like the server, this makes the time in its key its order. */
static const char *configuration(int64_t day)
{
    struct stored_name name = name_of(STORED_CONFIGURATION, "", 1234, day);
    name.created_ms = catalog_next_order(target.highest, at(day) - 1, at(day) - 1);
    return store(name, (struct backup_facts){0});
}

static int plan(const char *text, struct restore_query query, struct restore_choice *choice)
{
    struct error err = ERROR_INIT;
    json_t *parsed = json_loads(text, 0, NULL);
    assert_non_null(parsed);
    query.before_ms = query.before_ms != 0 ? query.before_ms : INT64_MAX;
    int status = catalog_choose_configuration(list(), &query, &target.arena, choice, &err);
    if (status == STATUS_OK) {
        status = catalog_choose_objects(&target.catalog, &query, parsed, &target.arena, choice, &err);
    }
    json_decref(parsed);
    return status;
}

static struct restore_choice restore(int64_t before_ms)
{
    struct restore_choice choice;
    const struct restore_query query = {.before_ms = before_ms};
    assert_int_equal(plan("{\"former_cluster\": \"\", " OBJECTS "}", query, &choice), STATUS_OK);
    assert_int_equal(choice.object_count, 4);
    return choice;
}

static void assert_days(const struct restore_choice *choice, int64_t data, int64_t wal, int64_t root)
{
    assert_int_equal(choice->objects[OF_DATA].backup->name.created_ms, at(data));
    assert_int_equal(choice->objects[OF_WAL].backup->name.created_ms, at(wal));
    assert_int_equal(choice->objects[OF_WEB].backup->name.created_ms, at(root));
}

static void an_interrupted_set_is_not_restored(void **state)
{
    configuration(0);
    set(0, (struct backup_facts){0});
    set(1, (struct backup_facts){0});
    const char *orphan = volume(DATA, 2, (struct backup_facts){0});
    struct restore_choice choice = restore(0);
    assert_days(&choice, 1, 1, 1);
    assert_note(&choice.objects[OF_DATA].notes, orphan, false);
    assert_null(choice.objects[OF_DB].backup);
    choice = restore(at(1));
    assert_days(&choice, 0, 0, 0);
    damage(key_of(STORED_VOLUME, "wal", WAL, 1));
    choice = restore(0);
    assert_days(&choice, 0, 0, 0);
    assert_note(&choice.objects[OF_WEB].notes, "has a damaged backup of volume local/wal", false);
    remove_key(key_of(STORED_VOLUME, "wal", WAL, 0));
    choice = restore(0);
    assert_note(&choice.objects[OF_WEB].notes, "there is no better one", true);
}

static void a_shared_volume_gets_the_later_set(void **state)
{
    configuration(0);
    set(0, (struct backup_facts){0});
    volume(DATA, 1, (struct backup_facts){0});
    store(name_of(STORED_INSTANCE, "db", DB, 1), (struct backup_facts){.volumes = 1, .other_volumes = 1});
    const struct restore_choice choice = restore(0);
    assert_days(&choice, 1, 0, 0);
    assert_note(&choice.objects[OF_WEB].notes, "volume local/data is restored from the backup of 2026/01/02", false);
    assert_note(&choice.objects[OF_DB].notes, "1 of its volumes did not go", false);
}

static int64_t day_of_data_with(const char *fields_of_web, const char *config_of_data)
{
    struct restore_choice choice;
    const char *text = arena_printf(&target.arena,
                                    "{\"volumes\": [" RECORD(1, "\"config\": {%s}, \"parent\": \"local\", ",
                                                             "data") "], \"instances\": [" RECORD(1, "%s", "web") "]}",
                                    config_of_data, fields_of_web);
    assert_int_equal(plan(text, (struct restore_query){0}, &choice), STATUS_OK);
    return (choice.objects[OF_DATA].backup->name.created_ms - FIRST_MS) / DAY_MS;
}

static void a_detached_volume_gets_its_last_backup(void **state)
{
    configuration(0);
    set(0, (struct backup_facts){0});
    volume(DATA, 90, (struct backup_facts){0});
    assert_int_equal(day_of_data_with("\"disks\": [\"local/data\"], ", ""), 0);
    assert_int_equal(day_of_data_with("\"disks\": [\"local/data/part\"], ", ""), 0);
    assert_int_equal(day_of_data_with("\"disks\": [\"local/data2\"], ", ""), 90);
    assert_int_equal(day_of_data_with("", ""), 0); /* as version 0.3 wrote it */
    assert_int_equal(day_of_data_with("", "\"backups.schedule\": \"@daily\""), 90);
    store(name_of(STORED_INSTANCE, "deleted", 7, 90), (struct backup_facts){.volumes = 1});
    assert_int_equal(day_of_data_with("", ""), 90);
}

static void objects_are_found_across_renames_and_epochs(void **state)
{
    store(name_of(STORED_INSTANCE, "other", WEB, 9), (struct backup_facts){0});
    volume(WAL, 1, (struct backup_facts){0});
    target.epoch = 2;
    configuration(2);
    store(name_of(STORED_VOLUME, "early", DATA, 3), (struct backup_facts){0});
    store(name_of(STORED_INSTANCE, "web", 7, 4), (struct backup_facts){0});
    const struct restore_choice choice = restore(0);
    assert_days(&choice, 3, 1, 4);
    assert_true(choice.objects[OF_WEB].is_predecessor && !choice.objects[OF_WAL].is_predecessor);
    assert_int_equal(choice.objects[OF_DATA].former_name_count, 1);
    assert_string_equal(choice.objects[OF_DATA].former_names[0], "local/early");
}

static void the_configuration_follows_the_order(void **state)
{
    const char *first = configuration(0);
    set(0, (struct backup_facts){0});
    configuration(400);
    set(400, (struct backup_facts){0});
    const char *second = configuration(1);
    set(1, (struct backup_facts){0});
    const char *third = configuration(2);
    set(2, (struct backup_facts){0});
    target.today = 3;
    assert_string_equal(restore(0).configuration->key, third);
    assert_string_equal(restore(at(2)).configuration->key, second);
    assert_string_equal(restore(at(1)).configuration->key, first);
    damage(third);
    const struct restore_choice choice = restore(0);
    assert_string_equal(choice.configuration->key, second);
    assert_note(&choice.notes, third, true);
    assert_days(&choice, 2, 2, 2);
}

static void the_former_id_counts_unless_a_clone_uses_it(void **state)
{
    struct restore_choice choice;
    target.cluster = SERVER;
    configuration(0);
    set(0, (struct backup_facts){0});
    target.cluster = CLUSTER;
    const char *own = configuration(1);
    assert_int_equal(plan("{" OBJECTS "}", (struct restore_query){0}, &choice),
                     STATUS_OK); /* as version 0.2 wrote it */
    assert_string_equal(choice.configuration->key, own);
    assert_string_equal(choice.former_cluster, SERVER);
    assert_days(&choice, 0, 0, 0);
    target.cluster = SERVER;
    plain(2);
    const char *recorded = "{\"former_cluster\": \"" SERVER "\", " OBJECTS "}";
    assert_int_equal(plan(recorded, (struct restore_query){0}, &choice), STATUS_INVALID_ARGUMENT);
    assert_int_equal(plan(recorded, (struct restore_query){.cluster = "1111"}, &choice), STATUS_OK);
    assert_null(choice.objects[OF_WEB].backup);
    assert_int_equal(plan(recorded, (struct restore_query){.configuration = "gone"}, &choice), STATUS_NOT_FOUND);
}

/* ---- several targets, and superseded backups ---- */

/* A clock that was ahead has raised all later orders in the first target. */
static void targets_are_compared_by_time(void **state)
{
    const struct restore_query query = {.cluster = CLUSTER, .before_ms = INT64_MAX};
    const struct catalog_query wanted = {.wanted = name_of(STORED_INSTANCE, "web", WEB, 0), .before_ms = INT64_MAX};
    struct backup_catalog catalogs[2];
    plain(2000);
    store(name_of(STORED_CONFIGURATION, "", 2, 2), (struct backup_facts){0});
    plain(2);
    catalogs[0] = *list();
    target.count = 0;
    target.highest = 0;
    store(name_of(STORED_CONFIGURATION, "", 1, 1), (struct backup_facts){0});
    const char *newest = plain(3);
    catalogs[1] = *list();
    const struct backup_catalog joined = catalog_join(catalogs, 2, &target.arena);
    assert_string_equal(catalog_choose(&joined, &wanted, &target.arena).backup->key, newest);
    assert_int_equal(catalog_configured_until(&catalogs[0], &query), at(2));
    assert_int_equal(catalog_configured_until(&catalogs[1], &query), at(3));
}

static int64_t same_origin(const struct stored *backup, void *ud)
{
    return 1;
}

static size_t count_adopted(void)
{
    struct live_object object = {name_of(STORED_INSTANCE, "web", DB, 0), 1};
    const struct live_objects live = live_objects_index(CLUSTER, 1, &object, 1, &target.arena);
    const struct adoption adoption = {.live = &live, .of_other_clusters = true, .origin_of = same_origin};
    const struct backup_catalog adopted = catalog_adopt(list(), &adoption, &target.arena);
    struct stored **history = NULL;
    return catalog_history(&adopted, &object.name, &history);
}

static void a_cluster_that_still_writes_keeps_its_backups(void **state)
{
    target.cluster = SERVER;
    plain(1);
    target.cluster = CLUSTER;
    store(name_of(STORED_INSTANCE, "web", DB, 2), (struct backup_facts){0});
    assert_int_equal(count_adopted(), 2);
    target.cluster = SERVER;
    plain(3);
    assert_int_equal(count_adopted(), 1);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {TEST(an_ordinary_backup_has_no_mark),
                                       TEST(marks_carry_all_facts),
                                       TEST(other_objects_are_no_marks),
                                       TEST(order_follows_the_clock_only_forward),
                                       TEST(a_future_backup_is_not_the_newest),
                                       TEST(a_clock_that_is_behind_hides_nothing),
                                       TEST(retention_deletes_a_future_backup_in_its_turn),
                                       TEST(wrong_clocks_do_not_empty_the_periods),
                                       TEST(the_object_beats_its_name),
                                       TEST(flawed_sets_are_passed_over),
                                       TEST(a_volume_comes_from_the_set_or_from_nearby),
                                       TEST(only_earlier_scheduled_backups_of_the_object_expire),
                                       TEST(volumes_stay_with_their_sets),
                                       TEST(failed_attempts_replace_each_other),
                                       TEST(flawed_backups_displace_no_whole_one),
                                       TEST(inconsistent_sets_keep_the_last_consistent_one),
                                       TEST(a_damaged_or_manual_backup_does_not_end_the_hold_on_consistency),
                                       TEST(a_period_prefers_a_consistent_backup),
                                       TEST(a_period_prefers_a_whole_backup),
                                       TEST(targets_are_compared_by_time),
                                       TEST(a_cluster_that_still_writes_keeps_its_backups),
                                       TEST(the_last_rehearsed_set_stays_until_a_success),
                                       TEST(the_last_contents_stay_with_their_set),
                                       TEST(new_files_do_not_displace_lost_contents),
                                       TEST(unknown_contents_stay_without_a_condition),
                                       TEST(an_unreadable_set_displaces_no_verified_one),
                                       TEST(an_unreadable_backup_fills_no_place),
                                       TEST(a_later_failure_takes_back_a_passed_rehearsal),
                                       TEST(unmeasured_backups_do_not_end_the_hold_on_contents),
                                       TEST(a_detached_volume_gets_its_last_backup),
                                       TEST(an_interrupted_set_is_not_restored),
                                       TEST(a_shared_volume_gets_the_later_set),
                                       TEST(objects_are_found_across_renames_and_epochs),
                                       TEST(the_configuration_follows_the_order),
                                       TEST(the_former_id_counts_unless_a_clone_uses_it)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
