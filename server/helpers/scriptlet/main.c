/* covey-scriptlet FILE: runs a Starlark program in a process that can do nothing else. */
#include "child.h"
#include "output.h"
#include "program.h"
#include "sandbox.h"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    SOURCE_BYTES_MAX = 1 << 20,
    MEMORY_BYTES_MAX = 192 << 20, /* for the whole process: source, syntax tree and evaluation */
    CPU_SECONDS_MAX = 12          /* compiling and running each have 5 seconds of wall time */
};

/* The buffer of standard output. */
static struct {
    char bytes[32 << 10];
    size_t len;
} output;

static void flush_output(void)
{
    if (!write_whole(STDOUT_FILENO, output.bytes, output.len)) {
        static const char text[] = "covey-scriptlet: Failed to write to standard output\n";
        write_whole(STDERR_FILENO, text, sizeof(text) - 1);
        _exit(1);
    }
    output.len = 0;
}

static void buffer_output(const char *at, size_t len)
{
    while (len > 0) {
        size_t part = sizeof(output.bytes) - output.len;
        part = part < len ? part : len;
        memcpy(output.bytes + output.len, at, part);
        output.len += part;
        at += part;
        len -= part;
        if (output.len == sizeof(output.bytes)) {
            flush_output();
        }
    }
}

static void print_line(void *payload, const char *line, size_t len)
{
    buffer_output(line, len);
    buffer_output("\n", 1);
}

static int print_problem(const char *subject, const char *text)
{
    char line[1200];
    int len = snprintf(line, sizeof(line), "covey-scriptlet: %s: %s\n", subject, text);
    write_whole(STDERR_FILENO, line, (size_t)len < sizeof(line) ? (size_t)len : sizeof(line) - 1);
    return 1;
}

/* Returns the length, or -1 with errno if the file cannot be read or is too long. */
static ssize_t read_source(const char *path, char *text, size_t size)
{
    size_t len = 0;
    ssize_t part = -1;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    while (len < size && (part = read(fd, text + len, size - len)) > 0) {
        len += (size_t)part;
    }
    int status = part < 0 ? errno : EFBIG;
    close(fd);
    errno = status;
    return part < 0 || len == size ? -1 : (ssize_t)len;
}

/* Prints the error, and returns the exit status. */
static int report_error(const char *path, const struct starlark_error *error)
{
    char line[sizeof(error->text) + 4200], place[32] = "";
    flush_output();
    if (error->status == STARLARK_OK) {
        return 0;
    }
    if (error->line > 0) {
        snprintf(place, sizeof(place), ":%u:%u", error->line, error->column);
    }
    int written = snprintf(line, sizeof(line), "%.4096s%s: %s\n", path, place, error->text);
    write_whole(STDERR_FILENO, line, (size_t)written < sizeof(line) ? (size_t)written : sizeof(line) - 1);
    return 1;
}

static int run_file(const char *path, const char *text, size_t len)
{
    static const struct starlark_host host = {.print = print_line};
    struct starlark_program *program;
    struct starlark *evaluation = NULL;
    struct starlark_error error;
    if (starlark_compile(&program, path, text, len, NULL, 0, &error) == STARLARK_OK) {
        starlark_open(&evaluation, program, &host, &error);
    }
    starlark_close(evaluation);
    starlark_program_free(program);
    return report_error(path, &error);
}

/* The top level may print, but it cannot call the cluster's functions. */
static void print_checked(enum scriptlet_level level, const char *text, size_t len)
{
    print_line(NULL, text, len);
}

static int check_file(const char *path, const char *text, size_t len)
{
    static const struct program_host host = {.line = print_checked};
    struct program program;
    if (len > SCRIPTLET_SOURCE_BYTES_MAX) {
        return print_problem(path, "longer than the 65536 bytes that a cluster accepts");
    }
    static_assert(SCRIPTLET_SOURCE_BYTES_MAX == 65536, "said in the text");
    program_open(&program, &host, path, text, len, 0);
    program_close(&program);
    return report_error(path, &program.error);
}

static int usage(void)
{
    static const char text[] = "usage: covey-scriptlet [--check] FILE\n"
                               "       covey-scriptlet --try FILE --request REQUEST.yaml\n";
    write_whole(STDERR_FILENO, text, sizeof(text) - 1);
    return 2;
}

/* Executes `covey`, which is installed beside this program, to try the scriptlet on the cluster. Returns only on
 * failure. */
static int try_on_cluster(char *file, char *request)
{
    char path[4096];
    char *const argv[] = {"covey", "cluster", "try-scriptlet", file, request, NULL};
    ssize_t len = readlink("/proc/self/exe", path, sizeof(path) - 1);
    path[len > 0 ? len : 0] = '\0';
    char *slash = strrchr(path, '/');
    if (slash != NULL && (size_t)(slash - path) + sizeof("/covey") <= sizeof(path)) {
        memcpy(slash, "/covey", sizeof("/covey"));
        execv(path, argv);
    }
    execvp(argv[0], argv);
    return print_problem("Failed to run covey", strerror(errno));
}

static void drop_privileges(bool reads)
{
    int status = sandbox_enter(MEMORY_BYTES_MAX, CPU_SECONDS_MAX, reads);
    if (status != 0) {
        _exit(print_problem("Failed to drop privileges", strerror(status)));
    }
}

int main(int argc, char **argv)
{
    static char text[SOURCE_BYTES_MAX + 1];
    if (argc == 2 && strcmp(argv[1], SCRIPTLET_SERVE) == 0) {
        drop_privileges(true);
        child_serve();
    }
    if (argc == 5 && strcmp(argv[1], "--try") == 0 && strcmp(argv[3], "--request") == 0) {
        return try_on_cluster(argv[2], argv[4]);
    }
    bool checks = argc == 3 && strcmp(argv[1], "--check") == 0;
    const char *path = argv[argc - 1];
    if ((argc != 2 && !checks) || (path[0] == '-' && path[1] != '\0')) {
        return usage();
    }
    ssize_t len = read_source(path, text, sizeof(text));
    if (len < 0) {
        return print_problem(path, strerror(errno));
    }
    drop_privileges(false);
    _exit(checks ? check_file(path, text, (size_t)len) : run_file(path, text, (size_t)len));
}
