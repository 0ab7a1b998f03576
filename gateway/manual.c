/* Serves the installed manual to anyone, without the daemon: its site, or else its Markdown files as text. A link to a
 * Markdown file works with both. A browser keeps its anchor during a redirect. Runs on the connection's thread. */
#include "proto/core/cleanup.h"
#include "proto/core/manual_files.h"
#include "request.h"

#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/stat.h>

enum { LINK_BYTES_MAX = 250 }; /* beyond: 404 */

/* Files of other types are not served. */
static const struct param content_types[] = {
    {".html", "text/html; charset=utf-8"},
    {".md", "text/plain; charset=utf-8"}, /* some browsers would download text/markdown */
    {".js", "text/javascript; charset=utf-8"},
    {".css", "text/css; charset=utf-8"},
    {".json", "application/json"},
    {".txt", "text/plain; charset=utf-8"},
    {".png", "image/png"},
    {".svg", "image/svg+xml"},
};

static const char *content_type(const char *link)
{
    for (size_t i = 0; i < countof(content_types); i++) {
        if (str_eq(strrchr(link, '.'), content_types[i].name)) {
            return content_types[i].value;
        }
    }
    return NULL;
}

/* The gateway can read the TLS keys, and the seccomp filter of its unit refuses openat2(). So this rule keeps a link
 * inside the manual: nothing is decoded, and no segment is empty or begins with a dot. */
static bool is_plain_path(const char *link)
{
    const size_t length = strspn(link, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./");
    return link[length] == '\0' && length <= LINK_BYTES_MAX && link[0] != '.' && link[0] != '/' &&
           strstr(link, "/.") == NULL && strstr(link, "//") == NULL;
}

static void answer_missing(struct request *r)
{
    answer_error(r, 404, "The manual has no such page. It begins at " MANUAL_URL_PATH);
}

/* Packages give all files one time, so the inode shows that a file was replaced. */
static const char *file_etag(struct request *r, const struct stat *file)
{
    return arena_printf(&r->arena, "\"%llx-%llx-%llx.%lx\"", (unsigned long long)file->st_ino,
                        (unsigned long long)file->st_size, (unsigned long long)file->st_ctim.tv_sec,
                        (unsigned long)file->st_ctim.tv_nsec);
}

static void answer_file(struct request *r, const char *directory, const char *link)
{
    const char *path = arena_printf(&r->arena, "%s/%s", directory, link);
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    struct stat file;
    if (fd < 0 && errno != ENOENT && errno != ENOTDIR && errno != ELOOP) {
        answer_error(r, 500, arena_printf(&r->arena, "The manual's page cannot be opened: %s", strerror(errno)));
    } else if (fd < 0 || fstat(fd, &file) != 0 || !S_ISREG(file.st_mode)) {
        answer_missing(r);
    } else if (browser_begin_file(r, content_type(link), file_etag(r, &file)) && file.st_size > 0) {
        r->file = fd;
        r->file_bytes = (size_t)file.st_size;
        return;
    }
    close_descriptor(&fd);
}

void manual_answer(struct request *r, const char *link)
{
    AUTO(free_memory) char *directory = manual_site_directory();
    const bool is_site = directory != NULL;
    if (!is_site) {
        directory = manual_markdown_directory();
    }
    AUTO(free_memory) char *page = manual_site_link(link);
    if (directory == NULL) {
        answer_error(r, 404, "The manual is not installed on this server");
    } else if (link[0] == '\0') {
        browser_redirect(r, MANUAL_URL_PATH MANUAL_FIRST_PAGE);
    } else if (!is_plain_path(link) || content_type(link) == NULL) {
        answer_missing(r);
    } else if (is_site && !str_eq(page, link)) {
        browser_redirect(r, arena_printf(&r->arena, MANUAL_URL_PATH "%s", page));
    } else {
        answer_file(r, directory, link);
    }
}
