/* Runs inside a test guest, and shows whether it has lost memory, a write that a disk had acknowledged, or a
 * connection. guest_checker.py drives it.
 *
 *   check MIB DISK…     rewrites and verifies memory and disks forever, at full speed while FAST_FILE exists
 *   last DISK           after a crash: prints the number up to which all writes are on the disk
 *   serve PORT          echoes what its clients send
 *   hold ADDRESS PORT   keeps one connection to `serve`, and never connects again */
#include <arpa/inet.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define CHECK_REPORT "/run/checker.json"
#define HOLD_REPORT "/run/checker-hold.json"
#define FAST_FILE "/run/checker-fast"

enum {
    WORDS = 512, /* of a page, and of a disk block */
    BLOCK_BYTES = WORDS * sizeof(uint64_t),
    DISK_BLOCKS = 1024, /* the writes go round */
    DISKS_MAX = 8,
    SLOW_PAGES = 32, /* for each write to the disks */
    PAUSE_US = 50 * 1000,
};

static uint64_t block[WORDS] __attribute__((aligned(BLOCK_BYTES)));

[[noreturn]] static void fail(const char *what)
{
    perror(what);
    _exit(1);
}

static void __attribute__((format(printf, 2, 3))) report(const char *path, const char *format, ...)
{
    char unfinished[64];
    va_list arguments;
    snprintf(unfinished, sizeof unfinished, "%s.new", path);
    const int fd = open(unfinished, O_WRONLY | O_CREAT | O_TRUNC, 0644);
    va_start(arguments, format);
    const int length = vdprintf(fd, format, arguments);
    va_end(arguments);
    if (length < 0 || close(fd) < 0 || rename(unfinished, path) < 0) {
        fail(path);
    }
}

/* The first word is the number itself. */
static uint64_t word_of(uint64_t number, size_t index)
{
    return number + index * 0x9e3779b97f4a7c15ULL;
}

static void fill(uint64_t *page, uint64_t number)
{
    for (size_t i = 0; i < WORDS; i++) {
        page[i] = word_of(number, i);
    }
}

static bool holds(const volatile uint64_t *page, uint64_t number)
{
    for (size_t i = 0; i < WORDS; i++) {
        if (page[i] != word_of(number, i)) {
            return false;
        }
    }
    return true;
}

/* Returns the number of the write that the block holds, or 0. */
static uint64_t read_block(int disk, uint64_t number)
{
    const off_t offset = (off_t)(number % DISK_BLOCKS) * BLOCK_BYTES;
    return pread(disk, block, sizeof block, offset) == sizeof block && holds(block, block[0]) ? block[0] : 0;
}

/* Returns the number of errors. Besides the block that it replaces, it reads the last one and a random one. */
static unsigned write_block(int disk, uint64_t number)
{
    const uint64_t kept = number - 1 < DISK_BLOCKS ? number - 1 : DISK_BLOCKS;
    unsigned errors = 0;
    if (kept > 0) {
        const uint64_t earlier[] = {number - 1, number - kept, number - 1 - word_of(0, number) % kept};
        for (size_t i = 0; i < sizeof earlier / sizeof *earlier; i++) {
            errors += read_block(disk, earlier[i]) != earlier[i];
        }
    }
    fill(block, number);
    return errors + (pwrite(disk, block, sizeof block, (off_t)(number % DISK_BLOCKS) * BLOCK_BYTES) != sizeof block);
}

static int check(size_t mib, char **paths, size_t count)
{
    const size_t pages = (mib << 20) / BLOCK_BYTES;
    uint64_t(*memory)[WORDS] = aligned_alloc(BLOCK_BYTES, pages * BLOCK_BYTES);
    uint64_t rewritten = 0, memory_errors = 0, disk_errors = 0;
    int disks[DISKS_MAX];
    if (memory == NULL || pages == 0 || count > DISKS_MAX) {
        fail("memory");
    }
    for (size_t i = 0; i < count; i++) {
        disks[i] = open(paths[i], O_RDWR | O_CREAT | O_DIRECT | O_DSYNC, 0644);
        if (disks[i] < 0) {
            fail(paths[i]);
        }
    }
    for (size_t i = 0; i < pages; i++) {
        fill(memory[i], i);
    }
    for (uint64_t number = 1;; number++) {
        const bool fast = access(FAST_FILE, F_OK) == 0;
        for (size_t i = 0; i < (fast ? pages : SLOW_PAGES); i++, rewritten++) {
            memory_errors += !holds(memory[rewritten % pages], rewritten);
            fill(memory[rewritten % pages], rewritten + pages);
        }
        for (size_t i = 0; i < count; i++) {
            disk_errors += write_block(disks[i], number);
        }
        dprintf(STDOUT_FILENO, "ack %" PRIu64 ".\n", number);
        report(CHECK_REPORT,
               "{\"writes\": %" PRIu64 ", \"passes\": %" PRIu64 ", \"memory_errors\": %" PRIu64
               ", \"disk_errors\": %" PRIu64 "}\n",
               number, rewritten / pages, memory_errors, disk_errors);
        usleep(fast ? 0 : PAUSE_US);
    }
}

/* The newest write may be torn, and then has destroyed the oldest. */
static int print_last(const char *path)
{
    static uint64_t found[DISK_BLOCKS];
    uint64_t newest = 0;
    const int disk = open(path, O_RDONLY | O_DIRECT);
    if (disk < 0) {
        fail(path);
    }
    for (uint64_t i = 0; i < DISK_BLOCKS; i++) {
        found[i] = read_block(disk, i);
        newest = found[i] > newest ? found[i] : newest;
    }
    uint64_t next = newest > DISK_BLOCKS - 1 ? newest - (DISK_BLOCKS - 2) : 1;
    while (next <= newest && found[next % DISK_BLOCKS] == next) {
        next++;
    }
    printf("%" PRIu64 "\n", next - 1);
    return 0;
}

static struct sockaddr_in address_of(const char *host, const char *port)
{
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons((uint16_t)strtoul(port, NULL, 10)), .sin_addr = {inet_addr(host)}};
}

static int serve(const char *port)
{
    const struct sockaddr_in address = address_of("0.0.0.0", port);
    const int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (listener < 0 || bind(listener, (const struct sockaddr *)&address, sizeof address) < 0 ||
        listen(listener, SOMAXCONN) < 0 || signal(SIGCHLD, SIG_IGN) == SIG_ERR) {
        fail("listen");
    }
    for (;;) {
        const int client = accept(listener, NULL, NULL);
        if (client >= 0 && fork() == 0) {
            for (ssize_t count; (count = read(client, block, sizeof block)) > 0;) {
                send(client, block, (size_t)count, MSG_NOSIGNAL);
            }
            _exit(0);
        }
        if (client >= 0) {
            close(client);
        }
    }
}

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int hold(const char *host, const char *port)
{
    const struct sockaddr_in address = address_of(host, port);
    const int server = socket(AF_INET, SOCK_STREAM, 0);
    int64_t longest_ms = 0;
    bool broken = server < 0 || connect(server, (const struct sockaddr *)&address, sizeof address) < 0;
    for (uint64_t number = 0;; number++) {
        report(HOLD_REPORT, "{\"exchanges\": %" PRIu64 ", \"longest_ms\": %" PRId64 ", \"broken\": %s}\n", number,
               longest_ms, broken ? "true" : "false");
        if (broken) {
            return 1;
        }
        usleep(2 * PAUSE_US);
        const int64_t began_ms = now_ms();
        uint64_t echo = 0;
        broken = send(server, &number, sizeof number, MSG_NOSIGNAL) != sizeof number ||
                 recv(server, &echo, sizeof echo, MSG_WAITALL) != sizeof echo || echo != number;
        const int64_t took_ms = now_ms() - began_ms;
        longest_ms = took_ms > longest_ms ? took_ms : longest_ms;
    }
}

int main(int argc, char **argv)
{
    if (argc >= 3 && strcmp(argv[1], "check") == 0) {
        return check(strtoul(argv[2], NULL, 10), argv + 3, (size_t)argc - 3);
    }
    if (argc == 3 && strcmp(argv[1], "last") == 0) {
        return print_last(argv[2]);
    }
    if (argc == 3 && strcmp(argv[1], "serve") == 0) {
        return serve(argv[2]);
    }
    if (argc == 4 && strcmp(argv[1], "hold") == 0) {
        return hold(argv[2], argv[3]);
    }
    (void)fputs("usage: checker check MIB DISK... | last DISK | serve PORT | hold ADDRESS PORT\n", stderr);
    return 2;
}
