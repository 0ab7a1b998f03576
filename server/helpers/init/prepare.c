/* What covey-init does before the program starts. A step that fails is reported, and the program starts anyway, unless
 * it would lack a protection. */
#include "init.h"
#include "plan.h"

#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/if_addr.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ADDRESS_WAIT_MS = 30000, TENTATIVE_WAIT_MS = 3000, PAUSE_MS_MAX = 50, PAUSE_DIVISOR = 10 };

char *read_whole(const char *path, size_t *size)
{
    char *data = NULL, part[BUFSIZ];
    FILE *file = fopen(path, "re"), *copy = file != NULL ? open_memstream(&data, size) : NULL;
    for (size_t count; copy != NULL && (count = fread(part, 1, sizeof part, file)) > 0;) {
        fwrite(part, 1, count, copy);
    }
    if (copy != NULL) {
        fclose(copy);
    }
    if (file != NULL) {
        fclose(file);
    }
    return data;
}

static bool write_whole(const char *path, const char *data, size_t size)
{
    const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0644);
    const bool written = fd >= 0 && write(fd, data, size) == (ssize_t)size;
    return (fd < 0 || close(fd) == 0) && written;
}

/* ---- the network ---- */

static bool is_configured(const char *interface)
{
    char path[PATH_MAX];
    size_t size = 0;
    snprintf(path, sizeof path, "/sys/class/net/%s/ifalias", interface);
    char *alias = read_whole(path, &size);
    const bool ready = alias != NULL && strcmp(alias, INTERFACE_READY "\n") == 0;
    free(alias);
    return ready;
}

/* A program cannot bind to an IPv6 address while the kernel checks that it is unique. */
static bool has_usable_addresses(const char *unused)
{
    char scope[3], flags[3];
    bool usable = true;
    FILE *file = fopen("/proc/net/if_inet6", "re");
    while (file != NULL && fscanf(file, "%*s %*s %*s %2s %2s %*s", scope, flags) == 2) {
        usable = usable && (strcmp(scope, "00") != 0 ||
                            (strtoul(flags, NULL, 16) & (IFA_F_TENTATIVE | IFA_F_DADFAILED)) != IFA_F_TENTATIVE);
    }
    if (file != NULL) {
        fclose(file);
    }
    return usable;
}

static bool set_alias(int fd, unsigned long command, in_addr_t value)
{
    struct ifreq request = {.ifr_name = "lo:published"};
    const struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = value};
    memcpy(&request.ifr_addr, &address, sizeof address);
    return ioctl(fd, command, &request) == 0;
}

/* `address` may be NULL. */
static void enable_loopback(const char *address)
{
    const struct ifreq request = {.ifr_name = "lo", .ifr_flags = IFF_UP};
    const int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (ioctl(fd, SIOCSIFFLAGS, &request) != 0) {
        warn("cannot enable the loopback interface");
    }
    if (address != NULL &&
        !(set_alias(fd, SIOCSIFADDR, inet_addr(address)) && set_alias(fd, SIOCSIFNETMASK, INADDR_BROADCAST))) {
        warn("cannot add the address %s", address);
    }
    close(fd);
}

static bool exists(const char *path)
{
    return access(path, F_OK) == 0;
}

static bool await(bool (*condition)(const char *argument), const char *argument, unsigned limit_ms)
{
    for (unsigned waited_ms = 0; !condition(argument);) {
        const unsigned pause_ms =
            waited_ms / PAUSE_DIVISOR < PAUSE_MS_MAX ? waited_ms / PAUSE_DIVISOR + 1 : PAUSE_MS_MAX;
        if (waited_ms >= limit_ms) {
            return false;
        }
        usleep(pause_ms * 1000);
        waited_ms += pause_ms;
    }
    return true;
}

/* ---- /etc ---- */

bool is_mount_point(const char *path)
{
    struct statx file;
    return statx(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, 0, &file) == 0 &&
           (file.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

static void make_regular_file(const char *path)
{
    struct stat file;
    if (lstat(path, &file) != 0 || !S_ISREG(file.st_mode)) {
        mkdir("/etc", 0755);
        unlink(path);
        write_whole(path, "", 0);
    }
}

/* A copy in /dev is mounted over the image's file, so that it is writable and stays out of snapshots and published
 * images. A disk device at that path takes precedence, and the copy is mounted when the device is removed. */
static void provide_file(const char *name, const char *source)
{
    char from[PATH_MAX], copy[PATH_MAX], path[PATH_MAX];
    size_t size = 0;
    snprintf(from, sizeof from, APPLICATION_MOUNT "/%s", source);
    snprintf(copy, sizeof copy, "/dev/" APPLICATION_COPY_PREFIX "%s", name);
    snprintf(path, sizeof path, "/etc/%s", name);
    char *text = read_whole(from, &size);
    const bool copied = text != NULL && write_whole(copy, text, size);
    if (text == NULL || is_mount_point(path)) {
        free(text);
        return;
    }
    make_regular_file(path);
    if ((!copied || mount(copy, path, NULL, MS_BIND, NULL) != 0) && !write_whole(path, text, size)) {
        warn("cannot write %s", path);
    }
    free(text);
}

/* Creates what the later steps need first. AppArmor may refuse the older system call, and seccomp the newer one. */
static void make_root_read_only(const struct plan *plan)
{
    struct mount_attr attributes = {.attr_set = MOUNT_ATTR_RDONLY};
    make_directory(plan_next(plan, "cwd", NULL));
    make_regular_file("/etc/hostname");
    make_regular_file("/etc/hosts");
    make_regular_file("/etc/resolv.conf");
    if (mount_setattr(AT_FDCWD, "/", 0, &attributes, sizeof attributes) != 0 &&
        mount(NULL, "/", NULL, MS_REMOUNT | MS_BIND | MS_RDONLY, NULL) != 0) {
        err(EXIT_SETUP_FAILED, "cannot make the root read-only");
    }
}

void prepare_container(const struct plan *plan)
{
    for (const char *path = NULL; (path = plan_next(plan, "fill", path)) != NULL;) {
        fill_volume(path);
    }
    for (char *path = NULL; (path = plan_next(plan, "volume", path)) != NULL;) {
        make_directory(path);
    }
    if (plan_next(plan, "readonly", NULL) != NULL) {
        make_root_read_only(plan);
    }
    enable_loopback(plan_next(plan, "local", NULL));
    if (plan_next(plan, "devices", NULL) != NULL &&
        !await(exists, APPLICATION_MOUNT "/" APPLICATION_DEVICES_READY, ADDRESS_WAIT_MS)) {
        warnx("the devices are not ready after %d s; starting without them", ADDRESS_WAIT_MS / 1000);
    }
    for (const char *name = NULL; (name = plan_next(plan, "await", name)) != NULL;) {
        if (!await(is_configured, name, ADDRESS_WAIT_MS)) {
            warnx("%s has no address after %d s; starting without it", name, ADDRESS_WAIT_MS / 1000);
        }
    }
    await(has_usable_addresses, NULL, TENTATIVE_WAIT_MS);
    for (const char *pair = NULL; (pair = plan_next(plan, "sysctl", pair)) != NULL;) {
        char path[PATH_MAX];
        const char *value = strchr(pair, '=') + 1;
        snprintf(path, sizeof path, "/proc/sys/%.*s", (int)(value - pair - 1), pair);
        if (!write_whole(path, value, strlen(value))) {
            warn("cannot write %s", path);
        }
    }
    provide_file("hostname", "hostname");
    provide_file("hosts", "hosts");
    const bool configured = exists(APPLICATION_MOUNT "/resolv.conf");
    provide_file("resolv.conf", configured ? "resolv.conf" : APPLICATION_LEASED_RESOLVER);
}
