/* See fake_host.h. Outside a parser, the calls of the fuzzing engine reach the real host. */
#include "fake_host.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <sys/mman.h>
#include <unistd.h>

enum { SECTIONS_MAX = 32 };

static const struct fuzz_input *current;
static struct section {
    const char *name, *content;
} sections[SECTIONS_MAX];
static size_t section_count;

bool fake_host_is_active(void)
{
    return current != NULL;
}

void fake_host_set_files(const char *text)
{
    char *rest = arena_strdup(current->arena, text);
    sections[0].content = strsep(&rest, "\f");
    for (section_count = 1; rest != NULL && section_count < SECTIONS_MAX; section_count++) {
        char *content = strsep(&rest, "\f");
        const char *name = strsep(&content, "\n");
        sections[section_count] = (struct section){name, content != NULL ? content : ""};
    }
}

const char *fake_host_section(const char *path)
{
    const size_t length = strlen(path);
    for (size_t i = 1; i < section_count; i++) {
        const size_t end = strlen(sections[i].name);
        if (end <= length && str_eq(path + length - end, sections[i].name)) {
            return sections[i].content;
        }
    }
    return NULL;
}

static const char *content_of(const char *path)
{
    const char *own = fake_host_section(path);
    const char *content = own != NULL ? own : sections[0].content;
    return str_eq(content, "absent") ? NULL : content;
}

int fake_host_open_input(void)
{
    const int file = memfd_create("input", MFD_CLOEXEC);
    must(file >= 0 && pwrite(file, current->data, current->len, 0) == (ssize_t)current->len);
    return file;
}

int fake_host_run(fuzz_parser *const *parsers, size_t count, const uint8_t *data, size_t len)
{
    if (len == 0) {
        return 0;
    }
    struct arena arena;
    arena_init(&arena);
    uint8_t *aligned = xmalloc(len - 1);
    memcpy(aligned, data + 1, len - 1);
    struct fuzz_input input = {aligned, len - 1, NULL, &arena};
    current = &input;
    fake_host_set_files(arena_strndup(&arena, (const char *)aligned, strnlen((const char *)aligned, input.len)));
    char *text = xstrdup(sections[0].content); /* not in the arena, so that a read past its end is reported */
    input.text = text;
    parsers[data[0] % count](&input);
    current = NULL;
    free(text);
    free(aligned);
    arena_clear(&arena);
    return 0;
}

typeof(file_read) __real_file_read, __wrap_file_read;
int __wrap_file_read(const char *path, size_t max, struct buf *out, struct error *err)
{
    if (current == NULL) {
        return __real_file_read(path, max, out, err);
    }
    const char *content = content_of(path);
    if (content == NULL) {
        return error_errno(err, ENOENT, "open %s", path);
    }
    if (strlen(content) > max) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%s is too large", path);
    }
    buf_puts(out, content);
    return STATUS_OK;
}

typeof(access) __real_access, __wrap_access;
int __wrap_access(const char *path, int mode)
{
    if (current == NULL) {
        return __real_access(path, mode);
    }
    return content_of(path) != NULL ? 0 : -1;
}

typeof(open) __real_open, __wrap_open;
int __wrap_open(const char *path, int flags, ...)
{
    if (current != NULL) {
        return fake_host_open_input();
    }
    va_list arguments;
    va_start(arguments, flags);
    const mode_t mode = (flags & O_CREAT) != 0 ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    return __real_open(path, flags, mode);
}

typeof(glob) __real_glob, __wrap_glob;
int __wrap_glob(const char *pattern, int flags, int (*failed)(const char *, int), glob_t *out)
{
    return current == NULL ? __real_glob(pattern, flags, failed, out) : GLOB_NOMATCH;
}

/* A tool prints the file with its name. */
typeof(process_run) __wrap_process_run;
int __wrap_process_run(const char *const argv[], const char *const envp[], const char *input, size_t out_max,
                       int64_t timeout_ms, struct process_result *result, struct error *err)
{
    *result = (struct process_result){0};
    return __wrap_file_read(argv[0], out_max, &result->out, err);
}
