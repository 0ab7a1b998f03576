/* Attaching shared volumes to an instance, with a mocked database. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "server/core/base/daemon.h"
#include "server/services/volumes/attach.h"
#include "server/services/volumes/volumes.h"

enum { VOLUME = 7 };

struct daemon *the_daemon;
static int answers; /* reads that succeed before the database becomes unreachable */

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err);

int __wrap_daemon_read(struct daemon *daemon, enum db_consistency consistency, db_read_fn fn, void *ud,
                       uint64_t *revision, struct error *err)
{
    return answers-- > 0 ? fn(NULL, ud, err) : error_set(err, STATUS_UNAVAILABLE, "no leader");
}

int __wrap_project_id(struct sql *sql, const char *name, int64_t *id, struct error *err);
int __wrap_volumes_attached(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                            struct arena *arena, struct volume **out, size_t *count, struct error *err);

int __wrap_project_id(struct sql *sql, const char *name, int64_t *id, struct error *err)
{
    *id = 1;
    return STATUS_OK;
}

int __wrap_volumes_attached(struct sql *sql, int64_t project, uint64_t member, const struct device_set *devices,
                            struct arena *arena, struct volume **out, size_t *count, struct error *err)
{
    static struct volume volume = {.id = VOLUME, .volume = "v"};
    *out = &volume;
    *count = 1;
    return STATUS_OK;
}

/* Otherwise no other member could use the volume until this daemon restarts. */
static void nothing_is_held_after_a_failure(void **state)
{
    Covey__Internal__V1__PoolSpec pool = COVEY__INTERNAL__V1__POOL_SPEC__INIT;
    Covey__Internal__V1__VolumeSpec volume = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    Covey__Internal__V1__DeviceVolume device = COVEY__INTERNAL__V1__DEVICE_VOLUME__INIT, *list[] = {&device};
    Covey__Internal__V1__InstanceSpec spec = {.volumes = list, .n_volumes = 1};
    struct volume_attachment volumes = {0};
    struct arena arena;
    struct error err = ERROR_INIT;
    pool.driver = "ceph";
    volume.pool = &pool;
    volume.id = "v";
    device.volume = &volume;
    arena_init(&arena);
    struct device_set devices = {0};
    device.device = "data";
    settings_set(&devices_add(&devices, device.device, &arena)->options, "type", "disk", &arena);
    spec.devices = devices_to_map(&devices, &covey__internal__v1__instance_spec__devices_entry__descriptor,
                                  &spec.n_devices, &arena);
    answers = 1;
    assert_int_equal(volumes_attach_begin(&spec, 2, NULL, &arena, &volumes, &err), STATUS_UNAVAILABLE);
    assert_null(job_try(JOB_VOLUME_HAND_OVER, VOLUME));
    volumes_attach_end(&volumes);
    AUTO(job_end) struct job *job = job_try(JOB_VOLUME_HAND_OVER, VOLUME);
    assert_non_null(job);
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(nothing_is_held_after_a_failure)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
