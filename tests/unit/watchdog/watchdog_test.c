/* covey-watchdog with processes that look like containers: a shell that is recorded as a supervisor, and its child. */
#include "proto/core/core.h"
#include "server/helpers/watchdog/supervisors.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <stdcountof.h>

enum {
    WAIT_MS = 20000,
    LEASE_MS = 300,
    KILL_MS = 2000, /* the time that a failover allows for the kill */
    MESSAGE_BYTES_MAX = 64 << 10,
};

static char dir[] = "/tmp/covey-watchdog-XXXXXX";

static int64_t boot_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* Returns its answer, or "" if it is not running. The watchdog closes a connection whose message is late. */
static const char *query_watchdog(const char *message)
{
    static char answer[2 * MESSAGE_BYTES_MAX + 64];
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s/watchdog.socket", dir);
    const int64_t end = time_mono_ms() + WAIT_MS;
    ssize_t length = 0;
    for (bool runs = true; runs && length <= 0;) {
        assert_true(time_mono_ms() < end);
        const int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
        runs = connect(fd, (const struct sockaddr *)&address, sizeof address) == 0;
        if (runs && send(fd, message, strlen(message), MSG_NOSIGNAL) > 0) {
            length = recv(fd, answer, sizeof answer - 1, 0);
        }
        close(fd);
    }
    answer[length > 0 ? length : 0] = '\0';
    const char *line = strchr(answer, '\n');
    return line != NULL ? line + 1 : answer;
}

static void start_watchdog(void)
{
    struct process_result result = {0};
    struct error err = ERROR_INIT;
    const char *const command[] = {WATCHDOG_BINARY, dir, NULL}, *const env[] = {NULL};
    assert_int_equal(process_run(command, env, NULL, 100, WAIT_MS, &result, &err), STATUS_OK);
    assert_int_equal(result.exit_code, 0);
    process_result_free(&result);
}

static char containers[sizeof dir + 16];

/* A supervisor that ends with its only child. Its record is for a process that started `earlier_ticks` before it. */
static pid_t start_supervisor(const char *parent, const char *name, unsigned earlier_ticks)
{
    char *title = xasprintf("[lxc monitor] %s %s", containers, name); /* the watchdog must ignore it */
    const pid_t pid = fork();
    if (pid == 0) {
        struct process_identity self = {0};
        const bool found = process_identify(getpid(), &self);
        self.start_ticks -= earlier_ticks;
        if (found && (parent == NULL || supervisor_record(&self, parent, name))) {
            execl("/bin/sh", title, "-c", "sleep 60 & wait; exit 7", NULL);
        }
        _exit(1);
    }
    free(title);
    return pid;
}

static pid_t start_container(const char *name)
{
    return start_supervisor(containers, name, 0);
}

static bool has_ended(pid_t pid, int64_t within_ms)
{
    const int64_t end = time_mono_ms() + within_ms;
    int status = 0;
    while (waitpid(pid, &status, WNOHANG) == 0) {
        if (time_mono_ms() > end) {
            return false;
        }
        usleep(5000);
    }
    return true;
}

/* The file that tells the daemon that no stop of the container was requested. */
static char *run_record(const char *name)
{
    struct error err = ERROR_INIT;
    char *folder = xasprintf("%s/containers/%s", dir, name), *path = xasprintf("%s/run.json", folder);
    assert_int_equal(dir_make(folder, 0700, &err), STATUS_OK);
    assert_int_equal(file_write_atomic(path, "{}", 2, 0600, &err), STATUS_OK);
    free(folder);
    return path;
}

static void wait_gone(const char *path)
{
    for (int64_t end = time_mono_ms() + WAIT_MS; access(path, F_OK) == 0;) {
        assert_true(time_mono_ms() < end);
        usleep(5000);
    }
}

static void wait_runs(const char *line)
{
    for (int64_t end = time_mono_ms() + WAIT_MS; strstr(query_watchdog("look"), line) == NULL;) {
        assert_true(time_mono_ms() < end);
        usleep(5000);
    }
}

static void send_lease(int64_t until_ms, const char *names)
{
    char *message = xasprintf("until %lld\n%s", (long long)until_ms, names);
    query_watchdog(message);
    free(message);
}

static void kills_what_it_watches_when_the_lease_is_over(void **state)
{
    start_watchdog();
    send_lease(0, "c1\np_c2\n");
    const pid_t c1 = start_container("c1"), other = start_container("c10");
    wait_runs("rc1\n");
    assert_string_equal(query_watchdog("look"), "rc1\n.p_c2\n");
    assert_false(has_ended(c1, LEASE_MS)); /* 0 = never */

    char *mine = run_record("c1"), *others = run_record("c10");
    const int64_t until = boot_ms() + LEASE_MS;
    send_lease(until, "c1\np_c2\n");
    assert_true(has_ended(c1, WAIT_MS));
    assert_true(boot_ms() >= until && boot_ms() < until + KILL_MS);
    /* A container that starts late is also killed, and one that is not watched survives. */
    assert_true(has_ended(start_container("p_c2"), WAIT_MS));
    assert_false(has_ended(other, 100));

    wait_gone(mine); /* so the kill is not mistaken for the container's own shutdown */
    assert_int_equal(access(others, F_OK), 0);
    free(mine);
    free(others);

    /* It reports each kill once, and remembers it across a re-execution. */
    query_watchdog("again");
    assert_string_equal(query_watchdog("look"), "kc1\nkp_c2\n");
    char *message = xasprintf("until %lld\nc1\n", (long long)boot_ms() + 60000);
    assert_string_equal(query_watchdog(message), "kc1\nkp_c2\n");
    assert_string_equal(query_watchdog(message), "");
    free(message);

    const pid_t again = start_container("c1");
    wait_runs("rc1\n");
    assert_false(has_ended(again, 100)); /* a new lease */
    send_lease(0, "");
    assert_string_equal(query_watchdog("look"), ""); /* it has exited, because there is nothing to watch */
    assert_false(has_ended(again, 0));
    const pid_t monitors[] = {again, other};
    for (size_t i = 0; i < 2; i++) {
        char *command = xasprintf("kill $(cat /proc/%d/task/%d/children)", (int)monitors[i], (int)monitors[i]);
        assert_int_equal(system(command), 0);
        free(command);
        assert_true(has_ended(monitors[i], WAIT_MS));
    }
}

static bool has_child(pid_t pid)
{
    char *command = xasprintf("grep -q . /proc/%d/task/%d/children", (int)pid, (int)pid);
    const bool found = system(command) == 0;
    free(command);
    return found;
}

/* A title alone, the record of an earlier process with the same PID, and another daemon's instance of the name. */
static void kills_no_other_process(void **state)
{
    start_watchdog();
    char *elsewhere = xasprintf("%s2", containers);
    const pid_t others[] = {start_supervisor(NULL, "c1", 0), start_supervisor(containers, "c1", 1),
                            start_supervisor(elsewhere, "c1", 0)};
    const int64_t end = time_mono_ms() + WAIT_MS;
    while (!has_child(others[0]) || !has_child(others[1]) || !has_child(others[2])) {
        assert_true(time_mono_ms() < end);
        usleep(5000);
    }
    send_lease(0, "c1\n");
    assert_string_equal(query_watchdog("look"), ".c1\n");
    send_lease(boot_ms(), "c1\n");
    assert_true(has_ended(start_container("c1"), WAIT_MS));
    send_lease(0, "");
    assert_string_equal(query_watchdog("look"), "");
    for (size_t i = 0; i < countof(others); i++) {
        assert_false(has_ended(others[i], 0));
        char *command = xasprintf("kill $(cat /proc/%d/task/%d/children)", (int)others[i], (int)others[i]);
        assert_int_equal(system(command), 0);
        free(command);
        assert_true(has_ended(others[i], WAIT_MS));
    }
    supervisors_prune(elsewhere);
    free(elsewhere);
}

/* Killing the watchdog by name, or killing its stand-in, does not end the protection. */
static void outlives_a_kill(void **state)
{
    static const char *const names[] = {"covey-watchdog", "lease-guard", "covey-watchdog"};
    start_watchdog();
    for (size_t i = 0; i < countof(names); i++) {
        send_lease(boot_ms() + (int64_t)3 * LEASE_MS, "c1\n");
        char *command =
            xasprintf("for file in $(grep -ls %s /proc/[0-9]*/cmdline); do folder=${file%%/*}; "
                      "[ \"$(cat $folder/comm 2>/dev/null)\" != %s ] || { kill -9 ${folder#/proc/}; found=1; }; done; "
                      "[ \"$found\" ]",
                      dir, names[i]);
        assert_int_equal(system(command), 0);
        free(command);
        assert_true(has_ended(start_container("c1"), WAIT_MS)); /* only the survivor can have killed it */
        assert_string_equal(query_watchdog("look"), "kc1\n");
    }
    send_lease(0, "");
    assert_string_equal(query_watchdog("look"), "");
}

/* As many names as fit into a message. */
static void forgets_no_name(void **state)
{
    struct buf names = {0};
    unsigned count = 0, found = 0;
    for (; names.len < MESSAGE_BYTES_MAX - 64; count++) {
        buf_printf(&names, "%x\n", count);
    }
    start_watchdog();
    send_lease(0, names.data);
    for (const char *line = query_watchdog("look"); *line != '\0'; line = strchr(line, '\n') + 1) {
        found++;
    }
    assert_int_equal(found, count);
    send_lease(0, "");
    buf_free(&names);
}

static int set_up(void **state)
{
    if (mkdtemp(dir) == NULL) {
        return 1;
    }
    snprintf(containers, sizeof containers, "%s/containers", dir);
    return 0;
}

static int tear_down(void **state)
{
    send_lease(0, "");
    supervisors_prune(containers);
    return dir_remove_all(dir, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(kills_what_it_watches_when_the_lease_is_over),
                                       cmocka_unit_test(kills_no_other_process), cmocka_unit_test(outlives_a_kill),
                                       cmocka_unit_test(forgets_no_name)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
