/* Reads the reason for a failure from a container's log. liblxc's functions report only that they failed. */
#include "container.h"
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BYTES_READ_MAX = 64 << 10,
    LINES_TOLD_MAX = 6,
};

/* Returns the text of a line "lxc NAME DATE LEVEL FILE - FILE.c:function:LINE - text". */
static const char *message_of_line(const char *line)
{
    const char *text = line;
    for (int i = 0; i < 2; i++) {
        const char *dash = strstr(text, " - ");
        if (dash == NULL) {
            return line;
        }
        text = dash + 3;
    }
    return text;
}

int64_t helper__log_size(const char *path)
{
    struct stat st;
    return stat(path, &st) == 0 ? st.st_size : 0;
}

void helper__log_errors(const char *path, int64_t from, struct buf *out)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    struct stat st;
    if (fd < 0 || fstat(fd, &st) < 0) {
        close(fd);
        return;
    }
    off_t start = st.st_size - from > BYTES_READ_MAX ? st.st_size - BYTES_READ_MAX : (off_t)from;
    char *text = xcalloc(1, BYTES_READ_MAX + 1), *save = NULL;
    ssize_t len = pread(fd, text, BYTES_READ_MAX, start);
    close(fd);
    int count = 0;
    char *line = len > 0 ? strtok_r(text, "\n", &save) : NULL;
    for (; line != NULL && count < LINES_TOLD_MAX; line = strtok_r(NULL, "\n", &save)) {
        if (strstr(line, " ERROR ") != NULL) { /* the first ones name the cause, later ones follow from it */
            buf_printf(out, "%s%s", count++ > 0 ? "; " : "", message_of_line(line));
        }
    }
    free(text);
}
