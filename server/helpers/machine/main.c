/* covey-machine: see README.md. */
#include "guest.h"
#include "parts.h"
#include "server/helpers/common/command.h"
#include <stdcountof.h>

int main(int argc, char **argv)
{
    static const struct helper_entry commands[] = {{"start", supervisor__start, false}};
    helper__prepare("covey-machine");
    if (argc == 2 && str_eq(argv[1], "exec")) {
        return session__run();
    }
    if (argc == 2 && str_eq(argv[1], "serve-files")) {
        return guest_files__serve();
    }
    if (argc == 3) { /* the run-time directory, which only identifies the supervisor in a list of processes */
        argc--;
    }
    return helper__main("covey-machine", argc, argv, commands, countof(commands));
}
