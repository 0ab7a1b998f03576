/* A member's image location always matches the stored keys. The leader and the agent are mocked. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "covey/internal/v1/control.pb-c.h"
#include "server/cluster/members.h"
#include "server/services/config/server.h"

enum { ASKED_MAX = 8 };

struct daemon *the_daemon;
static struct daemon member;
static char asked[ASKED_MAX][32]; /* the images' volume in each question to the leader */
static size_t asked_count;
static bool slow; /* the host's work, until the test ends it */
static sem_t begun, may_end;

struct rpc_channel *__wrap_member_channel(struct daemon *daemon, uint64_t id, struct error *err);
void __wrap_rpc_channel_unref(struct rpc_channel *channel);
int __wrap_rpc_unary(struct rpc_channel *channel, const char *service, const char *method,
                     const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                     const struct rpc_options *options, struct error *err);
int __wrap_host_folder_move(struct host *host, const char *folder, const Covey__Internal__V1__VolumeSpec *volume,
                            bool *lost, struct error *err);

struct rpc_channel *__wrap_member_channel(struct daemon *daemon, uint64_t id, struct error *err)
{
    return (struct rpc_channel *)(void *)&member;
}

void __wrap_rpc_channel_unref(struct rpc_channel *channel)
{
}

int __wrap_rpc_unary(struct rpc_channel *channel, const char *service, const char *method,
                     const ProtobufCMessage *request, ProtobufCMessage **response, struct arena *arena,
                     const struct rpc_options *options, struct error *err)
{
    static Covey__Internal__V1__UseVolumesResponse answer = COVEY__INTERNAL__V1__USE_VOLUMES_RESPONSE__INIT;
    assert_true(asked_count < ASKED_MAX);
    snprintf(asked[asked_count++], sizeof asked[0], "%s",
             ((const Covey__Internal__V1__UseVolumesRequest *)request)->images);
    *response = &answer.base;
    return STATUS_OK;
}

int __wrap_host_folder_move(struct host *host, const char *folder, const Covey__Internal__V1__VolumeSpec *volume,
                            bool *lost, struct error *err)
{
    if (slow) {
        slow = false;
        sem_post(&begun);
        sem_wait(&may_end);
    }
    return STATUS_OK;
}

static void *move_images(void *ud)
{
    const struct own_volumes none = {"", ""}, wanted = {"pool/other", ""};
    struct error err = ERROR_INIT;
    assert_int_equal(server__update_begin(&err), STATUS_OK);
    assert_int_equal(server__place_own(&none, &wanted, &err), STATUS_OK);
    server__own_placed();
    server__update_end();
    return NULL;
}

/* Otherwise each configuration change would hold a thread for hours. */
static void others_are_refused_while_files_move(void **state)
{
    struct error err = ERROR_INIT;
    pthread_t thread;
    slow = true;
    assert_int_equal(pthread_create(&thread, NULL, move_images, NULL), 0);
    sem_wait(&begun);
    assert_int_equal(server__update_begin(&err), STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "are being moved"));
    sem_post(&may_end);
    assert_int_equal(server__update_begin(&err), STATUS_OK);
    server__update_end();
    pthread_join(thread, NULL);
    asked_count = 0;
}

/* Otherwise the images could end up on a volume that counts as unused. */
static void a_start_waits_for_who_changes_keys(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(local_config_set(member.local, "storage.images_volume", "pool/former", &err), STATUS_OK);
    assert_int_equal(server__update_begin(&err), STATUS_OK);
    server__own_volumes_ready(&member);
    usleep(50000);
    assert_int_equal(local_config_set(member.local, "storage.images_volume", "pool/next", &err), STATUS_OK);
    server__update_end();
    background_end();
    background_join();
    assert_int_equal(asked_count, 2);
    assert_string_equal(asked[0], "pool/next");
    assert_string_equal(asked[1], "pool/next");
}

int main(void)
{
    char folder[] = "/tmp/covey-own-volumes-XXXXXX";
    const struct CMUnitTest tests[] = {cmocka_unit_test(others_are_refused_while_files_move),
                                       cmocka_unit_test(a_start_waits_for_who_changes_keys)};
    struct error err = ERROR_INIT;
    sem_init(&begun, 0, 0);
    sem_init(&may_end, 0, 0);
    the_daemon = &member;
    if (mkdtemp(folder) == NULL || local_db_open(folder, &member.local, &err) != STATUS_OK) {
        return 1;
    }
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    local_db_close(member.local);
    return dir_remove_all(folder, &err) == STATUS_OK ? failed : 1;
}
