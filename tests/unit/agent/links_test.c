/* The links that name volumes do not outlive them, whatever the order of the requests. */
#include "server/agent/storage/link_index.h"
#include "server/agent/storage/links.h"
#include "world.h"

static bool exists(const char *path)
{
    struct stat st;
    return lstat(arena_printf(&w.arena, "%s/%s", w.dir, path), &st) == 0;
}

static void set_name(const Spec *spec, Covey__Internal__V1__VolumeKind kind, const char *id, const char *text)
{
    Covey__Internal__V1__VolumeName name = COVEY__INTERNAL__V1__VOLUME_NAME__INIT, *list = &name;
    Covey__Internal__V1__VolumeNames names = COVEY__INTERNAL__V1__VOLUME_NAMES__INIT;
    name.kind = kind;
    name.id = arena_strdup(&w.arena, id);
    name.name = arena_strdup(&w.arena, text);
    names.pool = spec->pool;
    names.names = &list;
    names.n_names = 1;
    OK(world_call("NameVolumes", &names.base, NULL));
}

static Spec *create_c1(void)
{
    Spec *spec = spec_of("default", "c1");
    spec->volume = spec->uuid;
    OK(create(spec, ""));
    assert_true(exists("storage-pools/default/containers/c1") && exists("containers/c1/rootfs"));
    return spec;
}

static void deleted_root_gets_no_link(void **state)
{
    if (geteuid() != 0) {
        skip();
    }
    Spec *first = create_c1();
    OK(world_call("DeleteInstance", &first->base, NULL));
    links__set_root(w.host, first); /* the end of a creation that the deletion has overtaken */
    assert_false(exists("storage-pools/default/containers/c1") || exists("containers/c1"));

    Spec *second = create_c1();
    set_name(first, COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT, first->volume, "c1");
    assert_true(exists("storage-pools/default/containers/c1/rootfs"));
    OK(world_call("DeleteInstance", &second->base, NULL));
}

static void deleted_volume_gets_no_link(void **state)
{
    if (geteuid() != 0) {
        skip();
    }
    const Spec *spec = spec_of("default", "unused");
    Covey__Internal__V1__VolumeSpec volume = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    volume.pool = spec->pool;
    volume.kind = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM;
    volume.id = arena_strdup(&w.arena, "data-id");
    OK(world_call("CreateVolume", &volume.base, NULL));
    set_name(spec, volume.kind, volume.id, "default_data");
    assert_true(exists("storage-pools/default/custom/default_data"));
    OK(world_call("DeleteVolume", &volume.base, NULL));
    set_name(spec, volume.kind, volume.id, "default_data");
    assert_false(exists("storage-pools/default/custom/default_data"));
}

static void link_on_a_late_disk_is_dropped(void **state)
{
    struct link_index *index = link_index_create();
    const struct link_scope scope = {arena_printf(&w.arena, "%s/late", w.dir), false};
    const char *volume = arena_printf(&w.arena, "%s/db-id", scope.directory);
    link_index_drop(index, &scope, "db-id"); /* while the disk is absent */

    assert_int_equal(mkdir(scope.directory, 0700), 0);
    assert_int_equal(mkdir(volume, 0700), 0);
    assert_int_equal(symlink("db-id", arena_printf(&w.arena, "%s/db", scope.directory)), 0);
    link_index_drop(index, &scope, "db-id");
    assert_true(exists("late/db"));
    assert_int_equal(rmdir(volume), 0);
    link_index_drop(index, &scope, "db-id");
    assert_false(exists("late/db"));
    link_index_destroy(index);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(deleted_root_gets_no_link),
                                       cmocka_unit_test(deleted_volume_gets_no_link),
                                       cmocka_unit_test(link_on_a_late_disk_is_dropped)};
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
