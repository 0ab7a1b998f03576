/* Rows of the command table (../table.c): the administration of this host. */
{"admin", "", "", 0, 0, "",
 "Set up, repair and shut down the server on this host", NULL,
 .description = "These commands need access to the daemon's socket or to its state directory."},
{"admin init", "", "", 0, 0,
 "auto,minimal,preseed,dump,network-address,network-port,storage-backend,storage-create-device,storage-create-loop,"
 "storage-pool,trust-password,show-secrets",
 "Set up this server, or join it to a cluster", run_admin_init,
 .description = "Asks about clustering, storage and networking, unless --auto, --minimal or --preseed is given.",
 .examples = "covey admin init --minimal\n"
             "covey admin init --preseed < preseed.yaml"},
{"admin waitready", "", "", 0, 0, "timeout-t,or-blocked",
 "Wait until the daemon is ready for requests", run_admin_waitready,
 .examples = "covey admin waitready --timeout 60"},
{"admin shutdown", "", "", 0, 0, "timeout-t,force",
 "Stop all instances of this server, and then the daemon", run_admin_shutdown,
 .description = "With --force, the daemon does not wait for running operations or open connections."},
{"admin activateifneeded", "", "", 0, 0, "",
 "Start the daemon if instances or network clients need it", run_admin_activateifneeded,
 .description = "For use at boot with socket activation."},
{"admin bridge-config", "", "[<interface>]", 0, 1, "bridge-name,bridge-manager,bridge-vlans",
 "Print the configuration of a bridge that puts instances on this host's LAN", run_admin_bridge_config,
 .description = "The bridge takes over the MAC address, the IP addresses and the routes of the interface, by default "
                "that of the default route. The output is for the program that configures the interface now. The "
                "command changes nothing, and needs no daemon.",
 .examples = "covey admin bridge-config\n"
             "covey admin bridge-config enp1s0 --vlans 20,30-39 --manager networkd"},
{"admin doctor", "", "", 0, 0, "format",
 "Check all members, and name each problem with its fix", run_admin_doctor,
 .description = "Checks the members and their hosts, instances, replicas, storage pools, networks and "
                "certificates. The exit status is 1 if there is a problem."},
{"admin selftest", "", "", 0, 0, "storage,network,selftest-images,selftest-timeout",
 "Boot, check and move a temporary container and virtual machine on each member", run_admin_selftest,
 .description = "Builds two small images without an image server, and uses the pool and the network of the default "
                "profile. Each check has passed, has failed, or was not checked. The report has no secrets, and is "
                "meant for bug reports. The exit status is 1 if a check has failed, or if nothing could be checked.\n"
                "Everything is removed at the end, also after Ctrl+C. If the command is killed, the next run removes "
                "what is left.",
 .examples = "covey admin selftest > report.txt\n"
             "covey admin selftest --storage fast --network br1"},
{"admin recover", "", "", 0, 0, "",
 "Import instances and volumes that are in storage pools but not in the database", run_admin_recover,
 .description = "Use this after the database has been lost or restored from an older backup."},
{"admin migrate-from", "", "<remote>", 1, 1,
 "dry-run,yes,force,migrate-pool,migrate-network,migrate-member,migrate-skip,keep-existing,migrate-timeout,"
 "migrate-no-verify",
 "Migrate an LXD or Incus server to this server or cluster", run_admin_migrate_from,
 .description = "Copies projects, profiles, networks, ACLs, forwards, images, trusted certificates, custom volumes "
                "and containers with their snapshots. Add the source with \"covey remote add\" and create the "
                "storage pools first. With --project, only that project and what it needs is copied.\n"
                "The command prints a plan, and changes nothing if any object cannot be migrated. Each instance is "
                "copied while it runs, stopped for a final incremental copy, and compared with its original, and "
                "started here with the same addresses and cloud-init identity. The command fails if it finds a "
                "difference. With --force, an instance that does not shut down in time is killed.\n"
                "Nothing is deleted at the source: the originals stay stopped, with boot.autostart=false. After an "
                "interruption, run the same command again.",
 .examples = "covey admin migrate-from old --dry-run\n"
             "covey admin migrate-from old --pool tank=default --skip instance/windows"},
{"admin sql", "", "<local|global> <query>", 0, 2, "",
 "Run an SQL query on the local or the cluster database", run_admin_sql,
 .description = "The query - is read from standard input. The special queries are .dump, .schema and .sync. Writes "
                "bypass all validation.",
 .examples = "covey admin sql global .schema"},
{"admin cluster", "", "", 0, 0, "",
 "Inspect and repair the cluster database", NULL},
{"admin cluster list-database", "ls", "", 0, 0, "format",
 "List the addresses of the voters", run_admin_cluster_list_database},
{"admin cluster show", "", "", 0, 0, "",
 "Show the members as recorded in this member's database", run_admin_cluster_show},
{"admin cluster edit", "", "", 0, 0, "",
 "Change the addresses and roles of members while all of them are stopped", run_admin_cluster_edit,
 .description = EDITOR_HELP},
{"admin cluster set-address", "", "<address>", 1, 1, "",
 "Change the cluster address of this stopped member", run_admin_cluster_set_address,
 .description = "The other members keep running.",
 .examples = "covey admin cluster set-address 192.0.2.12:8443"},
{"admin cluster recover-from-quorum-loss", "", "", 0, 0, "",
 "Make this stopped member the only voter", run_admin_cluster_recover,
 .description = "Use this only if a majority of the voters is permanently lost. Writes that this member did not "
                "receive are lost. --quiet skips the confirmation."},
{"admin cluster rescue", "", "", 0, 0, "accept-loss",
 "Recover from quorum loss with the newest surviving copy of the database", run_admin_cluster_rescue,
 .description = "Makes the surviving member with the newest copy the only voter. --quiet skips the confirmation."},
{"admin cluster backup", "", "<file>", 1, 1, "local-copy",
 "Write a backup of the cluster database to a file", run_admin_cluster_backup,
 .description = "The backup does not contain the files of instances, volumes or images.",
 .examples = "covey admin cluster backup cluster.backup"},
{"admin cluster restore", "", "<file>", 1, 1, "member,address",
 "Replace the database of this stopped member with a backup", run_admin_cluster_restore,
 .description = "--quiet skips the confirmation.",
 .examples = "covey admin cluster restore cluster.backup --member node1"},
{"admin cluster remove-raft-node", "", "<address>", 0, 1, "",
 "Remove a Raft node that is no longer a cluster member", run_admin_cluster_remove_raft_node,
 .description = "--quiet skips the confirmation."},
{"__daemon", "", "", 0, 0, "logfile,daemon-group",
 "Run the daemon", run_daemon},
