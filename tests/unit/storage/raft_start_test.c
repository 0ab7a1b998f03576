/* New Raft nodes: their random election timeouts, and the node that writes a restored database. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "storage/db_private.h"
#include "storage/raft_node.h"
#include <raft.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

enum { NODES = 64, STALL_US = 1000 * 1000 };

static char directory[] = "/tmp/covey-raft-start-XXXXXX";
static unsigned last_seed;
static struct {
    struct raft_node *node;
    struct buf data;
    void *handle;
    pthread_t thread;
    atomic_bool is_over;
} stalled;

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp): the linker requires these names
typeof(raft_start) __real_raft_start, __wrap_raft_start;
typeof(raft_node_propose) __real_raft_node_propose, __wrap_raft_node_propose;
typeof(snapshot_pack) __real_snapshot_pack, __wrap_snapshot_pack;

int __wrap_raft_start(struct raft *raft)
{
    last_seed = raft->random;
    return __real_raft_start(raft);
}

static void *propose_late(void *ud)
{
    usleep(STALL_US);
    __real_raft_node_propose(stalled.node, stalled.data.data, stalled.data.len, stalled.handle);
    stalled.is_over = true;
    return NULL;
}

/* The first proposal takes as long as on a busy disk. */
void __wrap_raft_node_propose(struct raft_node *node, const void *data, size_t len, void *handle)
{
    if (stalled.node != NULL) {
        __real_raft_node_propose(node, data, len, handle);
        return;
    }
    stalled.node = node;
    stalled.handle = handle;
    buf_add(&stalled.data, data, len);
    assert_int_equal(pthread_create(&stalled.thread, NULL, propose_late, NULL), 0);
}

/* The snapshot goes to the same disk. */
void __wrap_snapshot_pack(const void *pages, size_t size, void **data, size_t *len)
{
    while (!stalled.is_over) {
        usleep(1000);
    }
    __real_snapshot_pack(pages, size, data, len);
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

/* N30: two voters with one seed would split the vote in every term. */
static void nodes_have_different_seeds(void **state)
{
    unsigned seeds[NODES];
    char *path = xasprintf("%s/empty", directory);
    for (unsigned i = 0; i < NODES; i++) {
        struct raft_node *node = NULL;
        assert_int_equal(raft_node_start(&(struct raft_node_config){.dir = path, .id = i + 1}, &node, ERROR_IGNORED),
                         STATUS_OK);
        raft_node_stop(node);
        seeds[i] = last_seed;
        for (unsigned earlier = 0; earlier < i; earlier++) {
            assert_int_not_equal(seeds[earlier], seeds[i]);
        }
    }
    free(path);
}

static void restore_waits_for_a_slow_write(void **state)
{
    static const char image[] = "database";
    struct error err = ERROR_INIT;
    struct raft_node_position position;
    char *path = xasprintf("%s/restored", directory);
    if (db_seed(path, 1, image, sizeof image, &err) != STATUS_OK) {
        fail_msg("%s", err.text);
    }
    assert_non_null(stalled.node);
    pthread_join(stalled.thread, NULL);
    assert_int_equal(raft_node_examine(path, &position, &err), STATUS_OK);
    assert_true(position.snapshot_index > 1);
    buf_free(&stalled.data);
    free(path);
}

static int setup(void **state)
{
    return mkdtemp(directory) == NULL;
}

static int teardown(void **state)
{
    return dir_remove_all(directory, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(nodes_have_different_seeds),
        cmocka_unit_test(restore_waits_for_a_slow_write),
    };
    log_init("raft_start_test", LOG_LEVEL_WARN);
    return cmocka_run_group_tests(tests, setup, teardown);
}
