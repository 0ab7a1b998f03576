/* The command table, which drives parsing, help, the manual pages and completion. Help lists the commands in this
 * order. The fields of a row are those of `struct command`. */
#include "client/cli/admin/commands.h"
#include "client/cli/admin/migrate/migrate.h"
#include "client/cli/commands/access/auth.h"
#include "client/cli/commands/access/project.h"
#include "client/cli/commands/cluster/alert.h"
#include "client/cli/commands/cluster/lost_member.h"
#include "client/cli/commands/cluster/site.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/copies/protect.h"
#include "client/cli/commands/networks/expose.h"
#include "client/cli/commands/networks/zone.h"
#include "client/cli/commands/noun.h"
#include "client/cli/commands/storage/ceph.h"
#include "client/cli/core/command.h"
#include "client/cli/core/complete.h"
#include "client/cli/core/help.h"
#include "client/cli/core/manual.h"
#include <stdcountof.h>

#define EDITOR_HELP                                                                                                    \
    "Opens the editor that $VISUAL or $EDITOR names. If standard input is not a terminal, the new contents are read "  \
    "from it instead."

const struct command command_table[] = {
// clang-format off
#include "client/cli/table/instances.inc"
#include "client/cli/table/cluster.inc"
#include "client/cli/table/config.inc"
#include "client/cli/table/images.inc"
#include "client/cli/table/profiles.inc"
#include "client/cli/table/networks.inc"
#include "client/cli/table/zones.inc"
#include "client/cli/table/storage.inc"
#include "client/cli/table/ceph.inc"
#include "client/cli/table/backups.inc"
#include "client/cli/table/alerts.inc"
#include "client/cli/table/projects.inc"
#include "client/cli/table/auth.inc"
#include "client/cli/table/general.inc"
#include "client/cli/table/admin.inc"
    // clang-format on
};
const size_t command_count = countof(command_table);
