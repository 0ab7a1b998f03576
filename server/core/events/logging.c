/* Publishes this member's log lines as "logging" events to its own watchers. Any thread may log while it holds any
 * lock, so lines are only queued there. A separate thread, which runs while there are watchers, publishes them. */
#include "events_private.h"
#include "proto/core/log.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { LINES_MAX = 1024, SHUTDOWN_CHECK_MS = 1000 };

struct log_line {
    enum log_level level;
    char *event, *text;
};

static struct {
    pthread_mutex_t lock; /* protects all fields except `watchers` */
    pthread_cond_t changed;
    struct log_line lines[LINES_MAX]; /* a ring buffer that starts at `first` */
    size_t first, count, lost;
    bool runs;
    atomic_int watchers;
} logging = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};
static thread_local bool published_elsewhere; /* the current line is published in another way */

static void queue_line(enum log_level level, const char *event, const char *text)
{
    if (published_elsewhere || atomic_load_explicit(&logging.watchers, memory_order_relaxed) == 0) {
        return;
    }
    pthread_mutex_lock(&logging.lock);
    if (logging.count == LINES_MAX) {
        logging.lost++;
    } else {
        logging.lines[(logging.first + logging.count++) % LINES_MAX] =
            (struct log_line){level, xstrdup(event), xstrdup(text)};
    }
    pthread_cond_signal(&logging.changed);
    pthread_mutex_unlock(&logging.lock);
}

static void publish_line(struct log_line *line)
{
    json_t *metadata = json_pack("{s:s, s:s, s:o}", "message", line->event, "level", event_level_name(line->level),
                                 "context", event_log_context(line->text));
    event_publish_here("logging", metadata);
    json_decref(metadata);
    free(line->event);
    free(line->text);
}

/* Waits for the next line. Returns false when no watcher is left or the daemon stops. */
static bool dequeue_line(struct log_line *out, size_t *lost)
{
    pthread_mutex_lock(&logging.lock);
    while (logging.count == 0 && atomic_load(&logging.watchers) > 0 && background_pause(0)) {
        struct timespec until;
        time_deadline(&until, SHUTDOWN_CHECK_MS);
        pthread_cond_clockwait(&logging.changed, &logging.lock, CLOCK_MONOTONIC, &until);
    }
    const bool any = logging.count > 0;
    if (any) {
        *out = logging.lines[logging.first];
        logging.first = (logging.first + 1) % LINES_MAX;
        logging.count--;
    }
    logging.runs = any;
    *lost = logging.lost;
    logging.lost = 0;
    pthread_mutex_unlock(&logging.lock);
    return any;
}

static void *publish_main(void *ud)
{
    struct log_line line;
    size_t lost = 0;
    (void)ud;
    while (dequeue_line(&line, &lost)) {
        publish_line(&line);
        if (lost > 0) {
            log_warn("events.logging", "text=\"dropped %zu log lines because the queue was full\"", lost);
        }
    }
    return NULL;
}

void event_logging_watchers(int change)
{
    pthread_mutex_lock(&logging.lock);
    const bool start = atomic_fetch_add(&logging.watchers, change) + change > 0 && !logging.runs;
    logging.runs = logging.runs || start;
    pthread_cond_signal(&logging.changed);
    pthread_mutex_unlock(&logging.lock);
    if (start && background_start("log events", publish_main, NULL) != 0) {
        pthread_mutex_lock(&logging.lock);
        logging.runs = false;
        pthread_mutex_unlock(&logging.lock);
    }
}

void event_log_alone(enum log_level level, const char *event, const char *line)
{
    published_elsewhere = true;
    log_event(level, event, "text=\"%s\"", line);
    published_elsewhere = false;
}

void event_logging_start(void)
{
    log_hook(queue_line);
}
