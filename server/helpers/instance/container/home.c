/* See home.h. The C library's name service is not used, because it would load the container's modules. */
#include "home.h"

#include "server/helpers/init/account.h"
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* A pipe or a device at that path must not block the command. */
static FILE *open_users(void)
{
    struct stat info;
    const int fd = open("/etc/passwd", O_RDONLY | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    FILE *users = fd >= 0 && fstat(fd, &info) == 0 && S_ISREG(info.st_mode) ? fdopen(fd, "r") : NULL;
    if (users == NULL && fd >= 0) {
        close(fd);
    }
    return users;
}

int home__set(void)
{
    static struct account account;
    char user[16];
    const uid_t uid = getuid();
    FILE *users = open_users();
    snprintf(user, sizeof user, "%u", (unsigned)uid);
    const bool found = account_find(user, users, NULL, &account) == NULL && strcmp(account.home, "/") != 0;
    if (users != NULL) {
        fclose(users);
    }
    return setenv("HOME", found ? account.home : uid == 0 ? "/root" : "/", 0);
}
