/* The guest API's socket. The agent only forwards its connections; the host's gateway serves them. */
#include "agent.h"
#include <errno.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define LXD_DIRECTORY "/dev/lxd"
#define INCUS_DIRECTORY "/dev/incus"

static int listener = -1;

static void hide(void)
{
    if (listener >= 0) {
        close(listener);
    }
    listener = -1;
    unlink(LXD_DIRECTORY "/sock");
    unlink(INCUS_DIRECTORY "/sock");
    rmdir(LXD_DIRECTORY);
    rmdir(INCUS_DIRECTORY);
}

static bool make_directory(const char *path)
{
    return mkdir(path, 0755) == 0 || errno == EEXIST;
}

/* Only root may connect, because the configuration can contain secrets. Nobody can before listen(). */
static bool show(void)
{
    static const struct sockaddr_un address = {AF_UNIX, LXD_DIRECTORY "/sock"};
    listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return listener >= 0 && make_directory(LXD_DIRECTORY) && make_directory(INCUS_DIRECTORY) &&
           bind(listener, (const struct sockaddr *)&address, sizeof address) == 0 &&
           chmod(address.sun_path, 0600) == 0 && listen(listener, SOMAXCONN) == 0 &&
           link(address.sun_path, INCUS_DIRECTORY "/sock") == 0;
}

void api_socket__show(bool shown)
{
    if (shown && listener >= 0) {
        return;
    }
    hide(); /* also the sockets of an earlier agent */
    if (shown && !show()) {
        log_warn("agent.socket", "errno=%d", errno);
        hide();
    }
}

int api_socket__listener(void)
{
    return listener;
}

void api_socket__accept(struct link *link)
{
    struct error err = ERROR_INIT;
    const int connection = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
    if (connection >= 0 && link_open(link, SERVICE_GUEST_API, &connection, 1, &err) != STATUS_OK) {
        log_warn("agent.socket", "error=\"%s\"", err.text);
    }
}
