/* See newer_kernel.h. */
#include "newer_kernel.h"

#include <ctype.h>
#include <dirent.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

#define IMAGE_PREFIX "vmlinuz-"

/* "6.1.0-18" of "6.1.0-18-rt-amd64". Another flavor of the same version is not newer. */
static const char *without_flavor(const char *release, struct arena *arena)
{
    size_t length = 0;
    while (release[length] != '\0' && !(release[length] == '-' && isalpha((unsigned char)release[length + 1]))) {
        length++;
    }
    return arena_strndup(arena, release, length);
}

char *newer_kernel_find_in(const char *root, const char *running, struct arena *arena)
{
    char *found = arena_strdup(arena, "");
    const char *newest = without_flavor(running, arena);
    DIR *boot = opendir(arena_printf(arena, "%s/boot", root));
    if (boot == NULL) {
        return found;
    }
    for (const struct dirent *entry; (entry = readdir(boot)) != NULL;) {
        if (!str_prefix(entry->d_name, IMAGE_PREFIX)) {
            continue;
        }
        const char *release = entry->d_name + strlen(IMAGE_PREFIX), *version = without_flavor(release, arena);
        /* Copies such as "vmlinuz-6.1.0.old" have no modules. */
        if (strverscmp(version, newest) > 0 &&
            access(arena_printf(arena, "%s/lib/modules/%s", root, release), F_OK) == 0) {
            newest = version;
            found = arena_strdup(arena, release);
        }
    }
    closedir(boot);
    return found;
}

char *newer_kernel_find(struct arena *arena)
{
    struct utsname host;
    return uname(&host) == 0 ? newer_kernel_find_in("", host.release, arena) : arena_strdup(arena, "");
}
