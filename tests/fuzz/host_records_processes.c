/* The watchdog's messages, and what covey reads about processes. */
#include "host_records.h"
#include "proto/core/proc.h"
#include "server/ha/replicas/watchdog.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/pidfd.h>
#include <unistd.h>

/* Sections cannot hold the null bytes of /proc/PID/cmdline, so "|" stands for them. */
static int read_with_nulls(const char *path, size_t max, struct buf *out, struct error *err)
{
    const int status = file_read(path, max, out, err);
    for (size_t i = 0; strstr(path, "/cmdline") != NULL && i < out->len; i++) {
        out->data[i] = (char)(out->data[i] == '|' ? '\0' : out->data[i]);
    }
    return status;
}

/* Returns a memory file with the text, and frees the text. */
static int file_with(struct buf *text)
{
    const int file = memfd_create("text", MFD_CLOEXEC);
    must(file >= 0 && (text->len == 0 || pwrite(file, text->data, text->len, 0) == (ssize_t)text->len));
    buf_free(text);
    return file;
}

static int open_section(const char *path)
{
    struct buf text = {0};
    return read_with_nulls(path, SIZE_MAX, &text, ERROR_IGNORED) == STATUS_OK ? file_with(&text) : -1;
}

struct kill_order;
static unsigned no_children(const struct kill_order *order)
{
    return 0;
}

int watchdog_main(int argc, char **argv);

// NOLINTBEGIN(bugprone-suspicious-include): the parsers are private
#include "proto/core/inherit.c"
#include "server/helpers/instance/container/state.c"

#define file_read read_with_nulls
#include "server/agent/system/detached.c"
#undef file_read

#define open(path, flags) open_section(path)
#include "server/helpers/watchdog/supervisors.c"
#undef open
#include "server/helpers/watchdog/kill.c"

/* The watchdog has no socket, timer or second process here, and finds no process in /proc. */
#define main watchdog_main
#define exit(status) ((void)(status))
#define kill_children no_children
#define stand_in_again no_stand_in
#define kept kept_file
#include "server/helpers/watchdog/main.c"
#undef kept
// NOLINTEND(bugprone-suspicious-include)

void no_stand_in(void)
{
}

static void check_names(void)
{
    for (const char *line = own->names; *line != '\0'; line += strcspn(line, "\n") + 1) {
        must(*line != '\n' && strchr(line, '\n') != NULL);
    }
}

/* The daemon finds in an answer exactly the names that the watchdog watches, and they survive its re-execution. */
void fuzz_watchdog_messages(const struct fuzz_input *input)
{
    static struct watchdog_state state = {.timer = -1};
    struct buf saved = {0};
    own = &state;
    own->names[0] = '\0';
    watchdog_flag(input->text, "c1");
    buf_puts(&saved, input->text);
    restore_state(file_with(&saved));
    check_names();
    handle_message(-1, arena_strndup(input->arena, input->text, strnlen(input->text, MESSAGE_BYTES_MAX)));
    check_names();
    handle_message(-1, (char[]){"look"});
    must((watchdog_flag(own->answer, "c1") != 0) == watched("c1"));
    const char *names = arena_strdup(input->arena, own->names);
    buf_printf(&saved, "%lld\n%s", (long long)own->until_ms, names);
    restore_state(file_with(&saved));
    must(str_eq(own->names, names));
}

/* The watchdog cannot use proto/core/proc.h, which allocates memory, and must agree with it. */
void fuzz_watchdog_scan(const struct fuzz_input *input)
{
    struct process_identity process;
    struct proc_stat fields;
    char *text = proc_read(9, "stat");
    const bool found = process_identify(9, &process);
    if (text != NULL && strlen(text) < STAT_BYTES_MAX && proc_read_stat(9, &fields) && fields.state > ' ') {
        must(!found || process.parent == fields.parent);
    }
    free(text);
}

typeof(pidfd_open) __wrap_pidfd_open;
int __wrap_pidfd_open(pid_t pid, unsigned flags)
{
    must(pid > 1);
    return fake_host_open_input();
}

void fuzz_pid_file(const struct fuzz_input *input)
{
    static const char *const arguments[] = {"--pid-file=/server.pid", "-k", NULL};
    int pid = 0;
    const int pidfd = detached_find("--pid-file=", "/server.pid", &pid);
    must((pidfd >= 0) == (pid > 1));
    if (pidfd >= 0) {
        close(pidfd);
    }
    if (detached_has_arguments(9, arguments)) {
        must(arguments_match(9, (const char *const[]){arguments[0], NULL}, false));
    }
}

/* Like liblxc, cuts the text to the size of the buffer. */
static int cgroup_item(struct lxc_container *container, const char *key, char *out, int size)
{
    const char *content = fake_host_section(key);
    return content != NULL ? snprintf(out, (size_t)size, "%s", content) : -1;
}

void fuzz_counters(const struct fuzz_input *input)
{
    json_t *usage = json_object();
    add_usage(&(struct lxc_container){.get_cgroup_item = cgroup_item}, usage);
    for (void *at = json_object_iter(usage); at != NULL; at = json_object_iter_next(usage, at)) {
        must(json_integer_value(json_object_iter_value(at)) >= 0);
    }
    json_decref(usage);
}

/* The variable is set in place, because setenv() keeps every value. */
void fuzz_inherited(const struct fuzz_input *input)
{
    must(putenv(arena_printf(input->arena, KEPT_VARIABLE "=%s", input->text)) == 0);
    kept.read = false;
    read_kept_locked();
    must(kept.count <= FDS_MAX && kept.count <= strlen(input->text));
    kept.count = 0;
    unsetenv(KEPT_VARIABLE);
}
