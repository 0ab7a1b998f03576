/* Views as changes: whatever happens between two views, the change makes the second of the first. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "server/cluster/cluster.h"

struct daemon *the_daemon;

enum { MANY = 12, ROUNDS = 400 };

static Covey__Internal__V1__ViewMember *member(struct arena *arena, uint64_t id, int64_t role)
{
    Covey__Internal__V1__ViewMember *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__view_member__init(out);
    out->id = id;
    out->name = arena_printf(arena, "node%d", (int)id);
    out->raft_role = role;
    return out;
}

static Covey__Internal__V1__ViewCertificate *certificate(struct arena *arena, int number, int64_t type)
{
    Covey__Internal__V1__ViewCertificate *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__view_certificate__init(out);
    out->fingerprint = arena_printf(arena, "%02d", number * 7 % 100); /* not in the order of the list */
    out->type = type;
    return out;
}

/* Members and certificates whose bit is set, with `salt` in some of them. */
static Covey__Internal__V1__View *view(struct arena *arena, uint64_t revision, unsigned present, unsigned salt)
{
    Covey__Internal__V1__View *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__view__init(out);
    out->revision = revision;
    out->term = 3;
    out->members = arena_alloc(arena, MANY * sizeof *out->members);
    out->certificates = arena_alloc(arena, MANY * sizeof *out->certificates);
    for (int i = 0; i < MANY; i++) {
        if (present >> i & 1) {
            out->members[out->n_members++] = member(arena, (uint64_t)i + 1, salt >> i & 1 ? 0 : 2);
            out->certificates[out->n_certificates++] = certificate(arena, i, salt >> i & 1 ? 1 : 2);
        }
    }
    return out;
}

static void a_change_makes_the_next_view(void **state)
{
    struct arena arena;
    arena_init(&arena);
    srand(7);
    for (int i = 0; i < ROUNDS; i++) {
        unsigned before = (unsigned)rand() & 0xfff, gone = (unsigned)rand() & 0xfff;
        unsigned after = before & ~gone; /* new ones have higher ids than all before */
        for (int bit = MANY - 1; bit >= 0 && (before >> bit & 1) == 0; bit--) {
            after |= ((unsigned)rand() & 1) << bit;
        }
        Covey__Internal__V1__View *base = view(&arena, 5, before, (unsigned)rand()), *now = view(&arena, 6, after, (unsigned)rand());
        Covey__Internal__V1__View *change = view_difference(base, now, &arena);
        change = (Covey__Internal__V1__View *)codec_copy(&change->base, &arena); /* as it travels */
        Covey__Internal__V1__View *merged = view_merge(base, change, &arena);
        assert_non_null(merged);
        assert_true(codec_equal(&merged->base, &now->base));
        arena_clear(&arena);
    }
}

/* Principals whose bit is set. Two bits of `salt` choose each one's block, group or role. */
static Covey__Internal__V1__View *view_of_principals(struct arena *arena, uint64_t revision, unsigned present, unsigned salt)
{
    static char *groups[] = {"web"};
    static Covey__Internal__V1__ViewGrant grant = COVEY__INTERNAL__V1__VIEW_GRANT__INIT, *grants[] = {&grant};
    Covey__Internal__V1__View *out = view(arena, revision, 1, 0);
    out->principals = arena_alloc(arena, MANY * sizeof(void *));
    for (int i = 0; i < MANY; i++) {
        if (present >> i & 1) {
            Covey__Internal__V1__ViewPrincipal *one = out->principals[out->n_principals++] = arena_alloc(arena, sizeof *one);
            const unsigned variant = salt >> 2 * i & 3;
            covey__internal__v1__view_principal__init(one);
            one->key = arena_printf(arena, "g%02d", i);
            one->blocked = variant == 1;
            one->groups = groups;
            one->n_groups = variant == 2;
            one->grants = grants;
            one->n_grants = variant == 3;
        }
    }
    return out;
}

static void changed_principals_reach_the_members_at_once(void **state)
{
    struct arena arena;
    arena_init(&arena);
    srand(7);
    for (int i = 0; i < ROUNDS; i++) {
        const unsigned present = (unsigned)rand() & 0xfff, salt = (unsigned)rand();
        Covey__Internal__V1__View *base = view_of_principals(&arena, 5, present, salt);
        Covey__Internal__V1__View *now = view_of_principals(&arena, 6, (unsigned)rand() & 0xfff, (unsigned)rand());
        Covey__Internal__V1__View *change = (Covey__Internal__V1__View *)codec_copy(&view_difference(base, now, &arena)->base, &arena);
        assert_true(codec_equal(&view_merge(base, change, &arena)->base, &now->base));
        change = view_difference(base, view_of_principals(&arena, 6, present ^ 1U << i % MANY, salt), &arena);
        assert_int_equal(change->n_principals + change->n_removed_principals, 1);
        assert_false(view_change_is_growth(base, change));
        arena_clear(&arena);
    }
    arena_clear(&arena);
}

static void only_what_changed_travels(void **state)
{
    struct arena arena;
    arena_init(&arena);
    Covey__Internal__V1__View *base = view(&arena, 5, 0x7ff, 1), *now = view(&arena, 6, 0xfff, 1);
    Covey__Internal__V1__View *change = view_difference(base, now, &arena);
    assert_int_equal(change->n_members, 1);
    assert_int_equal(change->members[0]->id, 12);
    assert_int_equal(change->n_certificates, 1);
    assert_int_equal(change->n_removed_members + change->n_removed_certificates, 0);
    assert_true(view_change_is_growth(base, change));
    assert_false(view_change_is_growth(now, view_difference(now, base, &arena)));                             /* somebody left */
    assert_false(view_change_is_growth(base, view_difference(base, view(&arena, 6, 0x7ff, 3), &arena)));      /* a new voter, a client's certificate */
    assert_false(view_change_is_growth(base, now));                                                           /* a whole view */
    arena_clear(&arena);
}

static void a_change_to_another_view_is_refused(void **state)
{
    struct arena arena;
    arena_init(&arena);
    Covey__Internal__V1__View *base = view(&arena, 5, 7, 0), *other = view(&arena, 4, 7, 0), *now = view(&arena, 6, 15, 0);
    Covey__Internal__V1__View *change = view_difference(base, now, &arena);
    assert_null(view_merge(other, change, &arena));
    base->term = 2;
    assert_null(view_merge(base, change, &arena));
    arena_clear(&arena);
}

static void a_stream_cannot_change_its_term(void **state)
{
    struct arena arena;
    const struct view *last = NULL;
    bool growth = false;
    arena_init(&arena);
    Covey__Internal__V1__View *mislabelled = view(&arena, 7, 7, 0), *successors = view(&arena, 1, 7, 0);
    mislabelled->term = successors->term = 4;
    assert_true(view_follow(NULL, &last, view(&arena, 5, 7, 0), &growth));
    assert_true(view_follow(NULL, &last, view(&arena, 6, 7, 0), &growth));
    assert_false(view_follow(NULL, &last, mislabelled, &growth));
    view_install(NULL, successors);
    const struct view *current = view_get();
    assert_int_equal(current->message->revision, 1);
    view_unref(current);
    view_unref(last);
    arena_clear(&arena);
}

/* More changes than a view borrows from; a view that is still referenced stays valid. */
static void a_stream_of_changes_gives_the_leaders_views(void **state)
{
    struct arena arena;
    const struct view *last = NULL, *held = NULL;
    bool growth = false;
    arena_init(&arena);
    Covey__Internal__V1__View *before = NULL, *held_expected = NULL;
    for (unsigned i = 1; i <= 3 * MANY; i++) {
        struct arena message;
        arena_init(&message);
        Covey__Internal__V1__View *now = view(&arena, i, (2U << i / 3) - 1, i * 5);
        now->term = 9;
        const Covey__Internal__V1__View *sent = before != NULL ? view_difference(before, now, &arena) : now;
        sent = (Covey__Internal__V1__View *)codec_copy(&sent->base, &message);
        assert_true(view_follow(NULL, &last, sent, &growth));
        arena_clear(&message);
        assert_true(codec_equal(&last->message->base, &now->base));
        if (i == 5) {
            held = view_ref(last);
            held_expected = now;
        }
        before = now;
    }
    assert_false(view_follow(NULL, &last, view_difference(held_expected, before, &arena), &growth));
    assert_true(codec_equal(&last->message->base, &before->base));
    view_unref(last);
    assert_true(codec_equal(&held->message->base, &held_expected->base));
    view_unref(held);
    arena_clear(&arena);
}

static atomic_bool hook_called;

static void note_call(void)
{
    atomic_store(&hook_called, true);
}

static void *install_until_hook_is_called(void *ud)
{
    for (int64_t end_ms = time_mono_ms() + 10000; !atomic_load(&hook_called) && time_mono_ms() < end_ms;) {
        view_install(NULL, ud);
    }
    return NULL;
}

/* The leader's views can arrive while the daemon still starts. ThreadSanitizer checks the access to the hooks. */
static void a_hook_can_be_added_while_views_arrive(void **state)
{
    struct arena arena;
    pthread_t thread;
    arena_init(&arena);
    assert_int_equal(pthread_create(&thread, NULL, install_until_hook_is_called, view(&arena, 1, 1, 0)), 0);
    view_on_change(note_call);
    pthread_join(thread, NULL);
    assert_true(atomic_load(&hook_called));
    arena_clear(&arena);
}

/* By epoch, then by term, then by revision. Also what refuses the requests of former leaders. */
static void later_views_supersede(void **state)
{
    const Covey__Internal__V1__View now = {.epoch = 5, .term = 7, .revision = 30};
    static const struct { uint64_t epoch, term, revision; bool later; } table[] = {
        {5, 7, 30, true}, {5, 7, 29, false}, {5, 6, 99, false}, {5, 8, 1, true}, {4, 9, 99, false}, {6, 1, 1, true}, {0, 6, 99, false}, {0, 8, 1, true},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        const Covey__Internal__V1__View view = {.epoch = table[i].epoch, .term = table[i].term, .revision = table[i].revision};
        assert_int_equal(view_supersedes(&view, &now), table[i].later);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_change_makes_the_next_view),
        cmocka_unit_test(changed_principals_reach_the_members_at_once),
        cmocka_unit_test(only_what_changed_travels),
        cmocka_unit_test(a_change_to_another_view_is_refused),
        cmocka_unit_test(a_stream_cannot_change_its_term),
        cmocka_unit_test(a_stream_of_changes_gives_the_leaders_views),
        cmocka_unit_test(a_hook_can_be_added_while_views_arrive),
        cmocka_unit_test(later_views_supersede),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
