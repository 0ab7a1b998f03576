/* See passage.h. One lock protects the list of waiting passages and is held while `told` runs, so the callback never
 * runs for a closed passage. Once the pipe has arrived, the connection's thread owns it. */
#include "passage.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <utlist.h>

enum { PAUSE_MS_MIN = 1, PAUSE_MS_MAX = 16 };

struct passage {
    struct passage *next, *prev;
    char name[37];
    int64_t asked_ms;
    enum passage_state state;
    int fd;       /* -1: none */
    int pause_ms; /* the last pause; 0 if data has moved since */
    void (*told)(void *ud);
    void *ud;
};

static pthread_mutex_t lock =
    PTHREAD_MUTEX_INITIALIZER; /* protects the list, and each passage's state and fd until its pipe arrives */
static struct passage *passages;

struct passage *passage_open(struct call_metadata *metadata, void (*told)(void *ud), void *ud)
{
    struct passage *passage = xcalloc(1, sizeof(*passage));
    size_t count = 0;
    while (metadata->items[count]) {
        count++;
    }
    covey_assert(count + 3 <= CALL_METADATA_MAX);
    uuid_new(passage->name);
    metadata->items[count] = "covey-passage";
    metadata->items[count + 1] = passage->name;
    metadata->items[count + 2] = NULL;
    passage->asked_ms = time_mono_ms();
    passage->fd = -1;
    passage->told = told;
    passage->ud = ud;
    pthread_mutex_lock(&lock);
    DL_APPEND(passages, passage);
    pthread_mutex_unlock(&lock);
    return passage;
}

void passage_close(struct passage *passage)
{
    if (!passage) {
        return;
    }
    pthread_mutex_lock(&lock);
    DL_DELETE(passages, passage);
    pthread_mutex_unlock(&lock);
    if (passage->fd >= 0) {
        close(passage->fd);
    }
    free(passage);
}

enum passage_state passage_state(struct passage *passage)
{
    pthread_mutex_lock(&lock);
    if (passage->state == PASSAGE_ASKED && time_mono_ms() - passage->asked_ms > GATEWAY_PASSAGE_MS) {
        passage->state = PASSAGE_NONE;
    }
    enum passage_state state = passage->state;
    pthread_mutex_unlock(&lock);
    return state;
}

void passage_wait(struct passage *passage)
{
    pthread_mutex_lock(&lock);
    passage->asked_ms = time_mono_ms();
    pthread_mutex_unlock(&lock);
}

void passage_decided(const char *name, int fd)
{
    struct passage *passage = NULL;
    pthread_mutex_lock(&lock);
    DL_FOREACH(passages, passage)
    {
        if (passage->state == PASSAGE_ASKED && str_eq(passage->name, name)) {
            break;
        }
    }
    if (passage) {
        passage->state = fd >= 0 ? PASSAGE_THERE : PASSAGE_NONE;
        passage->fd = fd;
        passage->told(passage->ud);
    }
    pthread_mutex_unlock(&lock);
    if (!passage && fd >= 0) { /* a small file, or a client that has left */
        close(fd);
    }
}

static ssize_t reset_pause_on_progress(struct passage *passage, ssize_t n)
{
    if (n > 0) {
        passage->pause_ms = 0;
    }
    return n;
}

ssize_t passage_read(struct passage *passage, void *data, size_t len)
{
    return reset_pause_on_progress(passage, read(passage->fd, data, len));
}

ssize_t passage_write(struct passage *passage, const void *data, size_t len)
{
    return reset_pause_on_progress(passage, write(passage->fd, data, len));
}

int passage_pause_ms(struct passage *passage)
{
    int pause = passage->pause_ms ? 2 * passage->pause_ms : PAUSE_MS_MIN;
    passage->pause_ms = pause < PAUSE_MS_MAX ? pause : PAUSE_MS_MAX;
    return passage->pause_ms;
}
