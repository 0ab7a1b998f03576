/* Places where tests end a process: see crash_point in core.h. Thread: any. */
#include "core.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define WAIT_PREFIX "wait "

enum { CRASH_POINT_BYTES_MAX = 256 };

static const char *wanted; /* NULL = never; written once */

static void read_environment(void)
{
    wanted = getenv("COVEY_TEST_CRASH_AT");
}

/* If the file has "wait POINT", the thread renames it to FILE.reached, and waits until the test has removed that. The
 * test can meanwhile make something else fail. */
static void wait_for_test(const char *file)
{
    enum { POLL_MS = 20, WAIT_MS_MAX = 120 * 1000 };
    char *reached = xasprintf("%s.reached", file);
    const int64_t until_ms = time_mono_ms() + WAIT_MS_MAX;
    const bool first = rename(file, reached) == 0;
    while (first && access(reached, F_OK) == 0 && time_mono_ms() < until_ms) {
        usleep(POLL_MS * 1000);
    }
    free(reached);
}

void crash_point(const char *point)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, read_environment);
    if (wanted == NULL) {
        return;
    }
    bool hit = strcmp(wanted, point) == 0;
    if (wanted[0] == '@') {
        struct buf text = {0};
        hit = file_read(wanted + 1, CRASH_POINT_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0;
        if (hit) {
            text.data[strcspn(text.data, "\n")] = '\0';
            if (str_prefix(text.data, WAIT_PREFIX) && strcmp(text.data + strlen(WAIT_PREFIX), point) == 0) {
                wait_for_test(wanted + 1);
            }
            hit = strcmp(text.data, point) == 0 && unlink(wanted + 1) == 0;
        }
        buf_free(&text);
    }
    if (hit) {
        log_warn("crash.point", "point=%s", point);
        kill(getpid(), SIGKILL);
    }
}
