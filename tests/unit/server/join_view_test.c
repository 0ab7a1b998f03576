/* Which changes of the view count as steps of a join. Spares receive and store those later than all others. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/cluster/join_view.h"

struct daemon *the_daemon;

enum { SERVER = 2, CLIENT = 1, NO_ROLE = -1 };

/* A voter, a spare and a joiner, and one unused slot in each list. */
struct sample {
    Covey__Internal__V1__View view;
    Covey__Internal__V1__ViewMember members[4], *member_list[4];
    Covey__Internal__V1__ViewCertificate certificates[4], *certificate_list[4];
};

static void sample_init(struct sample *sample, uint64_t revision)
{
    static const int64_t roles[] = {ROLE_VOTER, ROLE_SPARE, NO_ROLE, NO_ROLE};
    static char *const fingerprints[] = {"a", "b", "c", "d"};
    covey__internal__v1__view__init(&sample->view);
    for (size_t i = 0; i < 4; i++) {
        covey__internal__v1__view_member__init(&sample->members[i]);
        sample->members[i].id = i + 1;
        sample->members[i].raft_role = roles[i];
        sample->members[i].state = i < 2 ? MEMBER_CREATED : MEMBER_PENDING;
        sample->member_list[i] = &sample->members[i];
        covey__internal__v1__view_certificate__init(&sample->certificates[i]);
        sample->certificates[i].fingerprint = fingerprints[i];
        sample->certificates[i].type = SERVER;
        sample->certificate_list[i] = &sample->certificates[i];
    }
    sample->view.revision = revision;
    sample->view.members = sample->member_list;
    sample->view.certificates = sample->certificate_list;
    sample->view.n_members = sample->view.n_certificates = 3;
}

/* Classifies the change from the plain sample to `now`, and resets `now`. */
static bool is_only_joins(struct sample *now)
{
    struct sample base;
    struct arena arena;
    sample_init(&base, 1);
    arena_init(&arena);
    bool result = join_view_is_only_joins(&base.view, view_difference(&base.view, &now->view, &arena));
    arena_clear(&arena);
    sample_init(now, 2);
    return result;
}

static void the_steps_of_a_join_count(void **state)
{
    struct sample now;
    sample_init(&now, 2);
    now.view.n_certificates++;
    assert_true(is_only_joins(&now));
    now.view.n_members++;
    assert_true(is_only_joins(&now));
    now.members[2].raft_role = ROLE_SPARE;
    now.members[2].state = MEMBER_CREATED;
    assert_true(is_only_joins(&now));
}

static void other_changes_of_members_do_not_count(void **state)
{
    struct sample now;
    sample_init(&now, 2);
    now.members[2].raft_role = ROLE_STANDBY;
    assert_false(is_only_joins(&now));
    now.members[2].raft_role = ROLE_VOTER;
    assert_false(is_only_joins(&now));
    now.members[1].online = true;
    assert_false(is_only_joins(&now));
    now.view.n_members--;
    assert_false(is_only_joins(&now));
}

static void other_changes_of_trust_do_not_count(void **state)
{
    struct sample now;
    sample_init(&now, 2);
    now.view.n_certificates--;
    assert_false(is_only_joins(&now));
    now.certificates[3].type = CLIENT;
    now.view.n_certificates++;
    assert_false(is_only_joins(&now));
    now.certificates[1].name = "renamed";
    assert_false(is_only_joins(&now));
    now.view.n_certificates++;
    now.view.cluster_certificate_generation++;
    assert_false(is_only_joins(&now));
}

static void only_changed_roles_matter(void **state)
{
    Covey__Internal__V1__ViewPrincipal group = COVEY__INTERNAL__V1__VIEW_PRINCIPAL__INIT, *list = &group;
    struct sample base, now;
    group.key = "gteam";
    sample_init(&base, 1);
    sample_init(&now, 2);
    now.view.n_members++;
    now.view.principals = base.view.principals = &list;
    now.view.n_principals = 1;
    assert_false(join_view_is_only_pending(&base.view, &now.view));
    base.view.n_principals = 1;
    assert_true(join_view_is_only_pending(&base.view, &now.view));
    now.view.n_principals = 0;
    assert_false(join_view_is_only_pending(&base.view, &now.view));
}

static void the_last_step_is_not_pending(void **state)
{
    struct sample base, now;
    sample_init(&base, 1);
    sample_init(&now, 2);
    now.view.n_members = now.view.n_certificates = 4;
    now.members[2].raft_role = ROLE_SPARE;
    assert_true(join_view_is_only_pending(&base.view, &now.view));
    now.members[2].state = MEMBER_CREATED;
    assert_false(join_view_is_only_pending(&base.view, &now.view));
    sample_init(&now, 2);
    now.view.n_certificates--;
    assert_false(join_view_is_only_pending(&base.view, &now.view));
}

static void a_whole_view_does_not_count(void **state)
{
    struct sample sample;
    sample_init(&sample, 1);
    sample.view.n_members = sample.view.n_certificates = 0;
    assert_false(join_view_is_only_joins(&sample.view, &sample.view));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_steps_of_a_join_count),           cmocka_unit_test(other_changes_of_members_do_not_count),
        cmocka_unit_test(other_changes_of_trust_do_not_count), cmocka_unit_test(the_last_step_is_not_pending),
        cmocka_unit_test(a_whole_view_does_not_count),         cmocka_unit_test(only_changed_roles_matter),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
