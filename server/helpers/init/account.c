/* See account.h. */
#include "account.h"

#include <grp.h>
#include <pwd.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { NAME_BYTES = 256, ID_DIGITS_MAX = 10 };

static bool parse_id(const char *text, uint32_t *out)
{
    const size_t digits = strspn(text, "0123456789");
    const unsigned long long number = strtoull(text, NULL, 10);
    const bool valid = digits == strlen(text) && digits <= ID_DIGITS_MAX && number < UINT32_MAX;
    *out = valid ? (uint32_t)number : 0;
    return valid;
}

/* Replaces a number in `name` by the user's name, or by nothing if it has none. */
static bool find_user(char name[NAME_BYTES], FILE *users, struct account *out)
{
    const bool numeric = parse_id(name, &out->uid);
    for (const struct passwd *entry; users != NULL && (entry = fgetpwent(users)) != NULL;) {
        if (numeric ? entry->pw_uid == out->uid : strcmp(entry->pw_name, name) == 0) {
            out->uid = entry->pw_uid;
            out->gid = entry->pw_gid;
            snprintf(name, NAME_BYTES, "%s", entry->pw_name);
            snprintf(out->home, sizeof out->home, "%s", entry->pw_dir != NULL ? entry->pw_dir : "/");
            return true;
        }
    }
    name[0] = '\0';
    return numeric;
}

static bool find_group(const char *name, FILE *groups, struct account *out)
{
    if (parse_id(name, &out->gid)) {
        return true;
    }
    for (const struct group *entry; groups != NULL && (entry = fgetgrent(groups)) != NULL;) {
        if (strcmp(entry->gr_name, name) == 0) {
            out->gid = entry->gr_gid;
            return true;
        }
    }
    return false;
}

static void add_memberships(const char *name, FILE *groups, struct account *out)
{
    for (const struct group *entry; groups != NULL && (entry = fgetgrent(groups)) != NULL;) {
        for (char **member = entry->gr_mem; member != NULL && *member != NULL; member++) {
            if (strcmp(*member, name) == 0 && entry->gr_gid != out->gid && out->group_count < NGROUPS_MAX) {
                out->groups[out->group_count++] = entry->gr_gid;
            }
        }
    }
}

const char *account_find(const char *user, FILE *users, FILE *groups, struct account *out)
{
    char name[NAME_BYTES];
    const size_t length = strcspn(user, ":");
    const char *group = user + length + (user[length] == ':');
    out->gid = 0;
    out->group_count = 1;
    snprintf(out->home, sizeof out->home, "/");
    snprintf(name, sizeof name, "%.*s", (int)length, user);
    if (!find_user(name, users, out)) {
        return "the user is not in /etc/passwd";
    }
    if (*group != '\0' && !find_group(group, groups, out)) {
        return "the group is not in /etc/group";
    }
    out->groups[0] = out->gid; /* so that a set-group-ID program does not lose it */
    if (*group == '\0' && name[0] != '\0') {
        add_memberships(name, groups, out);
    }
    return NULL;
}
