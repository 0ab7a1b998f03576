/* Lines of this member's log as events of type logging, for those who watch this member. A line may be written by any
 * thread, whatever it holds; so it is only noted there, and told by a thread that lives as long as somebody listens. */
#include "events_private.h"
#include "proto/core/log.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { LINES_MAX = 1024, LOOK_MS = 1000 };

struct noted {
    enum log_level level;
    char *event, *text;
};

static struct {
    pthread_mutex_t lock; /* protects the rest but `watchers` */
    pthread_cond_t changed;
    struct noted lines[LINES_MAX]; /* from `first` on, in a circle */
    size_t first, count, lost;
    bool runs;
    atomic_int watchers;
} logging = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};
static _Thread_local bool told; /* in another way */

static void note(enum log_level level, const char *event, const char *text)
{
    if (told || atomic_load_explicit(&logging.watchers, memory_order_relaxed) == 0) {
        return;
    }
    pthread_mutex_lock(&logging.lock);
    if (logging.count == LINES_MAX) {
        logging.lost++;
    } else {
        logging.lines[(logging.first + logging.count++) % LINES_MAX] =
            (struct noted){level, xstrdup(event), xstrdup(text)};
    }
    pthread_cond_signal(&logging.changed);
    pthread_mutex_unlock(&logging.lock);
}

static void tell(struct noted *line)
{
    json_t *metadata = json_pack("{s:s, s:s, s:o}", "message", line->event, "level", event_level_name(line->level),
                                 "context", event_log_context(line->text));
    event_publish_here("logging", metadata);
    json_decref(metadata);
    free(line->event);
    free(line->text);
}

/* False: nobody listens any more, or the daemon ends. */
static bool take(struct noted *out, size_t *lost)
{
    pthread_mutex_lock(&logging.lock);
    while (logging.count == 0 && atomic_load(&logging.watchers) > 0 && background_pause(0)) {
        struct timespec until;
        time_deadline(&until, LOOK_MS);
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

static void *tell_main(void *ud)
{
    struct noted line;
    size_t lost = 0;
    (void)ud;
    while (take(&line, &lost)) {
        tell(&line);
        if (lost > 0) {
            log_warn("events.logging", "text=\"%zu lines came too fast to be told\"", lost);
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
    if (start && background_start("log events", tell_main, NULL) != 0) {
        pthread_mutex_lock(&logging.lock);
        logging.runs = false;
        pthread_mutex_unlock(&logging.lock);
    }
}

void event_log_alone(enum log_level level, const char *event, const char *line)
{
    told = true;
    log_event(level, event, "text=\"%s\"", line);
    told = false;
}

void event_logging_start(void)
{
    log_hook(note);
}
