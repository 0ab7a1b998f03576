/* The life of a supervisor: it detaches, registers with the watchdog, starts QEMU and the modules, and records how QEMU
 * has exited. SIGTERM kills QEMU, like a power cut. */
#include "ceph_disks.h"
#include "cgroups.h"
#include "description.h"
#include "guest.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include "server/helpers/common/exit_record.h"
#include "server/helpers/watchdog/supervisors.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { OUTPUT_CHUNK_BYTES = 4096 };

static const struct supervisor_module *const modules[] = {
    &monitor_module,     &power_module,        &disk_space_module, &ceph_disks_module,
    &console_module,     &guest_module,        &qemu_agent_module, &guest_freeze_module,
    &guest_clock_module, &config_share_module, &requests_module,   NULL};

static struct {
    struct supervisor shared;
    struct bounded_log log;
    int lock, output;
    uv_poll_t output_poll, exit_poll;
    uv_signal_t terminate;
    size_t started_modules;
    bool aborted, collected;
} self = {.output = -1};

/* What the supervisor reports to the process that has started it. */
struct start_report {
    pid_t qemu_pid;
    struct error err;
};

const struct supervisor_command *supervisor__command(const char *name)
{
    for (size_t i = 0; modules[i] != NULL; i++) {
        for (const struct supervisor_command *one = modules[i]->commands; one != NULL && one->name != NULL; one++) {
            if (str_eq(one->name, name)) {
                return one;
            }
        }
    }
    return NULL;
}

void supervisor__emit(struct supervisor *supervisor, const char *name, const json_t *data)
{
    for (size_t i = 0; i < self.started_modules; i++) {
        if (modules[i]->event != NULL) {
            modules[i]->event(supervisor, name, data);
        }
    }
}

void supervisor__abort(struct supervisor *supervisor, const char *reason)
{
    char *line = xasprintf("covey-machine: %s\n", reason);
    bounded_log__write(&self.log, line, strlen(line));
    free(line);
    self.aborted = true;
    if (!self.collected) { /* otherwise the PID may have been reused */
        kill(supervisor->qemu_pid, SIGKILL);
    }
}

/* NULL only removes the record. */
static void write_exit_record(const char *text)
{
    char *path = xasprintf("%s/" EXIT_RECORD, self.shared.directory);
    unlink(path);
    if (text != NULL && symlink(text, path) < 0) {
        log_warn("machine.exit", "errno=%d", errno);
    }
    free(path);
}

static ssize_t copy_output(void)
{
    char chunk[OUTPUT_CHUNK_BYTES];
    const ssize_t count = read(self.output, chunk, sizeof chunk);
    if (count > 0) {
        bounded_log__write(&self.log, chunk, (size_t)count);
    }
    return count;
}

static void on_output(uv_poll_t *poll, int status, int events)
{
    if (copy_output() == 0) {
        uv_poll_stop(poll);
    }
}

static void on_qemu_exit(uv_poll_t *poll, int status, int events)
{
    uv_stop(poll->loop);
}

static void on_terminate(uv_signal_t *handle, int signo)
{
    kill(self.shared.qemu_pid, SIGKILL);
}

/* QEMU exits with 0 when the guest has powered off. Any other exit is recorded as a signal. */
static void collect_qemu(void)
{
    int status = 0;
    while (waitpid(self.shared.qemu_pid, &status, 0) < 0 && errno == EINTR) {
    }
    self.collected = true;
    while (copy_output() > 0) {
    }
    for (size_t i = 0; i < self.started_modules; i++) {
        if (modules[i]->stop != NULL) {
            modules[i]->stop(&self.shared);
        }
    }
    int signo = WIFSIGNALED(status) && !self.aborted ? WTERMSIG(status) : SIGABRT;
    if (status == 0) {
        signo = power__was_terminated() ? SIGTERM : 0;
    }
    char number[16];
    snprintf(number, sizeof number, "%d", signo);
    write_exit_record(signo == 0 ? NULL : number);
}

static int detach(struct error *err)
{
    struct rlimit files;
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (null < 0 || setsid() < 0 || chdir("/") < 0 || dup2(null, 0) < 0 || dup2(null, 1) < 0 || dup2(null, 2) < 0 ||
        getrlimit(RLIMIT_NOFILE, &files) < 0) {
        return error_errno(err, errno, "Failed to detach the supervisor");
    }
    close(null);
    files.rlim_cur = files.rlim_max;
    setrlimit(RLIMIT_NOFILE, &files); /* the inherited limit only allows fewer sessions */
    return STATUS_OK;
}

/* Becomes the only supervisor of the instance, and one that the watchdog knows. */
static int claim_instance(struct error *err)
{
    const char *directory = self.shared.directory, *slash = strrchr(directory, '/');
    if (slash == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The run-time directory must be an absolute path");
    }
    const struct flock lock = {.l_type = F_WRLCK};
    char *path = xasprintf("%s/" CONTROL_LOCK, directory);
    self.lock = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    free(path);
    if (self.lock < 0) {
        return error_errno(err, errno, "Failed to open the supervisor's lock");
    }
    if (fcntl(self.lock, F_SETLK, &lock) < 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The instance is already running");
    }
    struct process_identity identity;
    char *parent = xasprintf("%.*s", (int)(slash - directory), directory);
    supervisors_prune(parent);
    const bool recorded = process_identify(getpid(), &identity) && supervisor_record(&identity, parent, slash + 1);
    const int status = recorded ? STATUS_OK : error_errno(err, errno, "Failed to write to " SUPERVISORS_DIRECTORY);
    free(parent);
    if (status == STATUS_OK) {
        machine_cgroups_enter(slash + 1);
        write_exit_record(EXIT_UNSEEN);
    }
    return status;
}

static int watch_qemu(struct error *err)
{
    uv_loop_t *loop = self.shared.loop;
    const int pidfd = (int)syscall(SYS_pidfd_open, self.shared.qemu_pid, 0);
    if (pidfd < 0 || ftruncate(self.lock, 0) < 0 || dprintf(self.lock, "%d", self.shared.qemu_pid) < 0) {
        return error_errno(err, errno, "Failed to record QEMU's process");
    }
    if (loop == NULL || uv_poll_init(loop, &self.exit_poll, pidfd) != 0 ||
        uv_poll_start(&self.exit_poll, UV_READABLE, on_qemu_exit) != 0 ||
        uv_poll_init(loop, &self.output_poll, self.output) != 0 ||
        uv_poll_start(&self.output_poll, UV_READABLE, on_output) != 0 || uv_signal_init(loop, &self.terminate) != 0 ||
        uv_signal_start(&self.terminate, on_terminate, SIGTERM) != 0) {
        return error_set(err, STATUS_INTERNAL, "Failed to watch QEMU's process");
    }
    return STATUS_OK;
}

static int start_machine(struct error *err)
{
    if (detach(err) != STATUS_OK || claim_instance(err) != STATUS_OK ||
        bounded_log__open(&self.log, self.shared.logs, DESCRIPTION_LOG, err) != STATUS_OK ||
        launch__qemu(&self.shared, &self.output, err) != STATUS_OK) {
        return (int)err->code;
    }
    self.shared.loop = uv_default_loop();
    if (watch_qemu(err) != STATUS_OK) {
        return (int)err->code;
    }
    for (; modules[self.started_modules] != NULL; self.started_modules++) {
        const struct supervisor_module *module = modules[self.started_modules];
        if (module->start != NULL && module->start(&self.shared, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

[[noreturn]] static void supervise(const json_t *description, int report_fd)
{
    struct start_report report = {.err = ERROR_INIT};
    self.shared = (struct supervisor){.description = description,
                                      .directory = helper__text(description, "directory"),
                                      .logs = helper__text(description, "logs")};
    const bool started = start_machine(&report.err) == STATUS_OK;
    report.qemu_pid = started ? self.shared.qemu_pid : 0;
    const bool reported = write(report_fd, &report, sizeof report) == (ssize_t)sizeof report;
    close(report_fd);
    if (started && reported) {
        uv_run(self.shared.loop, UV_RUN_DEFAULT);
    } else if (self.shared.qemu_pid > 0) {
        kill(self.shared.qemu_pid, SIGKILL);
    }
    if (self.shared.qemu_pid > 0) {
        collect_qemu();
    }
    machine_cgroups_leave();
    _exit(started ? 0 : 1);
}

int supervisor__start(const json_t *in, json_t *out, struct error *err)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    const pid_t pid = fork();
    if (pid < 0) {
        return error_errno(err, errno, "Failed to start the supervisor");
    }
    if (pid == 0) {
        close(ends[0]);
        supervise(in, ends[1]);
    }
    close(ends[1]);
    struct start_report report;
    if (read(ends[0], &report, sizeof report) != (ssize_t)sizeof report) {
        return error_set(err, STATUS_INTERNAL, "The supervisor has exited unexpectedly");
    }
    if (report.qemu_pid == 0) {
        waitpid(pid, NULL, 0);
        *err = report.err;
        return (int)err->code;
    }
    json_object_set_new(out, "pid", json_integer(report.qemu_pid));
    return STATUS_OK;
}
