/* Replaces the virtiofsd behind a character device of QEMU. Since QEMU 8, one virtiofsd serves only one plugged device.
 * The supervisor does this, because a guest may reboot while the daemon is down. */
#include "parts.h"
#include "server/helpers/common/command.h"
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { HELPER_MS_MAX = 60 * 1000 };

static struct {
    struct supervisor *supervisor;
    const struct share_server *server;
    void (*done)(bool connected); /* NULL while no replacement is under way */
    uv_process_t helper;
    uv_timer_t limit;
    int socket;
} renewal = {.socket = -1};

static void finish(struct supervisor *supervisor, const json_t *result)
{
    void (*done)(bool) = renewal.done;
    if (renewal.socket >= 0) {
        close(renewal.socket);
    }
    renewal.socket = -1;
    renewal.done = NULL;
    done(result != NULL);
}

/* Nothing listens if the helper has failed. */
static void connect_server(uv_handle_t *helper)
{
    const char *id = renewal.server->chardev, *name = basename(helper__text(renewal.server->input, "sock"));
    renewal.socket = control_connect(renewal.supervisor->directory, name, SOCK_STREAM, ERROR_IGNORED);
    if (renewal.socket < 0) {
        finish(renewal.supervisor, NULL);
        return;
    }
    monitor__pass(id, renewal.socket);
    monitor__run_with("chardev-add",
                      json_pack("{s:s, s:{s:s, s:{s:{s:s, s:{s:s}}, s:b}}}", "id", id, "backend", "type", "socket",
                                "data", "addr", "type", "fd", "data", "str", id, "server", false),
                      finish);
}

static void on_helper_exit(uv_process_t *helper, int64_t status, int signo)
{
    uv_timer_stop(&renewal.limit);
    uv_close((uv_handle_t *)helper, connect_server);
}

static void on_limit(uv_timer_t *timer)
{
    uv_process_kill(&renewal.helper, SIGKILL);
}

static void spawn_helper(int input)
{
    char *argv[] = {(char *)renewal.server->helper, "serve-share", NULL};
    uv_stdio_container_t stdio = {.flags = UV_INHERIT_FD, .data.fd = input};
    const uv_process_options_t options = {
        .exit_cb = on_helper_exit, .file = argv[0], .args = argv, .stdio = &stdio, .stdio_count = 1};
    if (uv_spawn(renewal.supervisor->loop, &renewal.helper, &options) == 0) {
        uv_timer_start(&renewal.limit, on_limit, HELPER_MS_MAX, 0);
    } else {
        on_helper_exit(&renewal.helper, 1, 0);
    }
}

/* The former server exits with its connection. The removal fails if an earlier attempt has already done it. */
static void start_server(struct supervisor *supervisor, const json_t *removed)
{
    const int input = memfd_create("input", MFD_CLOEXEC);
    if (renewal.supervisor == NULL) {
        renewal.supervisor = supervisor;
        uv_timer_init(supervisor->loop, &renewal.limit);
    }
    unlink(helper__text(renewal.server->input, "lock"));
    unlink(helper__text(renewal.server->input, "sock"));
    if (input >= 0 && json_dumpfd(renewal.server->input, input, JSON_COMPACT) == 0 && lseek(input, 0, SEEK_SET) == 0) {
        spawn_helper(input);
    } else {
        finish(supervisor, NULL);
    }
    if (input >= 0) {
        close(input);
    }
}

void share_server__renew(const struct share_server *server, void (*done)(bool connected))
{
    covey_assert(renewal.done == NULL);
    renewal.server = server;
    renewal.done = done;
    monitor__run_with("chardev-remove", json_pack("{s:s}", "id", server->chardev), start_server);
}
