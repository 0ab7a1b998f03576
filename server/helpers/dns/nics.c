/* The NICs of the network, as dnsmasq's files describe them; see labels.h. A change costs the reading of one file. */
#include "resolver.h"

#include "proto/core/cleanup.h"

#include <dirent.h>
#include <netinet/ether.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uthash.h>

enum { FILE_BYTES_MAX = 4096, EVENTS_BYTES = 16 << 10 };

struct identity {
    struct ether_addr hwaddr;
    char project[PROJECT_BYTES], name[LABEL_BYTES];
    char label[LABEL_BYTES]; /* "" if dnsmasq takes the name that the instance sends */
};

struct nic {
    char *file;
    struct identity is;
    UT_hash_handle hh;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct nic *nics; /* in the order of their arrival */

/* ---- reading ---- */

static bool parse_identity(const char *file, char *text, struct identity *out)
{
    AUTO(free_memory) char *key = NULL;
    text[strcspn(text, "\n")] = '\0';
    char *space = strchr(text, ' ');
    if (text[0] == '#' && space != NULL) {
        key = xstrdup(space + 1);
        *space = '\0';
        text++;
    } else if (strchr(file, '.') != NULL) {
        key = xasprintf("%.*s", (int)(strrchr(file, '.') - file), file);
    } else {
        return false;
    }
    const char *separator = strrchr(key, '_'), *last = strrchr(text, ',');
    snprintf(out->project, sizeof out->project, "%.*s", separator != NULL ? (int)(separator - key) : 0, key);
    snprintf(out->name, sizeof out->name, "%s", separator != NULL ? separator + 1 : key);
    snprintf(out->label, sizeof out->label, "%s", last != NULL && strpbrk(last, ".:") == NULL ? last + 1 : "");
    text[strcspn(text, ",")] = '\0';
    return ether_aton_r(text, &out->hwaddr) != NULL;
}

static void load(const char *file)
{
    struct buf text = {0};
    struct identity identity = {0};
    struct nic *nic = NULL;
    const bool exists = file[0] != '.' && file_read(file, FILE_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK &&
                        text.len > 0 && parse_identity(file, text.data, &identity);
    buf_free(&text);
    HASH_FIND_STR(nics, file, nic);
    if (exists && nic == NULL) {
        nic = xcalloc(1, sizeof *nic);
        nic->file = xstrdup(file);
        HASH_ADD_KEYPTR(hh, nics, nic->file, strlen(nic->file), nic);
    }
    if (exists) {
        nic->is = identity;
    } else if (nic != NULL) {
        HASH_DEL(nics, nic);
        free(nic->file);
        free(nic);
    }
}

int nics_open(void)
{
    struct dirent **files = NULL;
    const int changes = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
    const uint32_t events = IN_CLOSE_WRITE | IN_MOVED_TO | IN_MOVED_FROM | IN_DELETE | IN_MOVE_SELF;
    if (changes < 0 || inotify_add_watch(changes, ".", events) < 0) {
        return -1;
    }
    const int count = scandir(".", &files, NULL, versionsort);
    for (int i = 0; i < count; i++) {
        load(files[i]->d_name);
        free(files[i]);
    }
    free(files);
    return count >= 0 ? changes : -1;
}

bool nics_refresh(int changes)
{
    alignas(struct inotify_event) char events[EVENTS_BYTES];
    struct stat directory;
    bool is_complete = stat(".", &directory) == 0 && directory.st_nlink > 0;
    for (ssize_t size; is_complete && (size = read(changes, events, sizeof events)) > 0;) {
        pthread_mutex_lock(&lock);
        for (const char *at = events; is_complete && at < events + size;) {
            const struct inotify_event *event = (const void *)at;
            is_complete = event->len > 0; /* Other events concern the directory, or report lost ones. */
            if (is_complete) {
                load(event->name);
            }
            at += sizeof *event + event->len;
        }
        pthread_mutex_unlock(&lock);
    }
    return is_complete;
}

/* ---- what a name means ---- */

bool nics_find_project(const struct ether_addr *hwaddr, char project[PROJECT_BYTES])
{
    pthread_mutex_lock(&lock);
    const struct nic *nic = nics;
    while (nic != NULL && memcmp(&nic->is.hwaddr, hwaddr, sizeof *hwaddr) != 0) {
        nic = nic->hh.next;
    }
    snprintf(project, PROJECT_BYTES, "%s", nic != NULL ? nic->is.project : "");
    pthread_mutex_unlock(&lock);
    return nic != NULL;
}

/* The first NIC with a label that has this name in the project, or with NULL in any. */
static const struct identity *find_named(const char *project, const char *name)
{
    for (const struct nic *nic = nics; nic != NULL; nic = nic->hh.next) {
        if (strcasecmp(nic->is.name, name) == 0 && *nic->is.label != '\0' &&
            (project == NULL || str_eq(nic->is.project, project))) {
            return &nic->is;
        }
    }
    return NULL;
}

/* dnsmasq also has names that are no labels: its configuration's, which all may know, and those that clients send. */
static bool may_ask_for(const struct asker *asker, const char *name)
{
    if (str_prefix(name, LABEL_PREFIX)) {
        return false;
    }
    if (asker->sees_all || *asker->project == '\0' || str_eq(name, "_gateway")) {
        return true;
    }
    return !settings.has_client_names && find_named("", name) == NULL;
}

bool nics_find_label(const struct asker *asker, const char *name, char label[LABEL_BYTES])
{
    pthread_mutex_lock(&lock);
    const struct identity *nic = find_named(asker->project, name);
    if (nic == NULL && asker->sees_all) {
        nic = find_named(NULL, name);
    }
    const bool is_known = nic != NULL || may_ask_for(asker, name);
    snprintf(label, LABEL_BYTES, "%s", nic != NULL ? nic->label : name);
    pthread_mutex_unlock(&lock);
    return is_known;
}

bool nics_find_name(const struct asker *asker, const char *label, char name[LABEL_BYTES])
{
    pthread_mutex_lock(&lock);
    const struct nic *nic = nics;
    while (nic != NULL && strcasecmp(nic->is.label, label) != 0) {
        nic = nic->hh.next;
    }
    const bool is_known =
        nic != NULL ? asker->sees_all || str_eq(nic->is.project, asker->project) : may_ask_for(asker, label);
    snprintf(name, LABEL_BYTES, "%s", nic != NULL ? nic->is.name : label);
    pthread_mutex_unlock(&lock);
    return is_known;
}
