complete -c gnatsd -s a -l addr -l net -d 'Address or host name that the server listens on for clients.' -r -f
complete -c gnatsd -s p -l port -d 'Port for clients. -1 selects a free port.' -r -f
complete -c gnatsd -l client_advertise -d 'Address that the server advertises to clients instead of the one it listens on.' -r -f
complete -c gnatsd -s n -l name -l server_name -d 'Name of the server in INFO and on the monitoring pages. Without it, the id of the server is its name.' -r -f
complete -c gnatsd -s m -l http_port -d 'Port for monitoring over HTTP, on the same address as the port for clients. -1 selects a free port.' -r -f
complete -c gnatsd -l ms -l https_port -d 'Port for monitoring over HTTPS instead, with the certificate of the tls block.' -r -f
complete -c gnatsd -l user -d 'Name of the single user.' -r -f
complete -c gnatsd -l pass -d 'Password of the single user, in clear text or as a bcrypt hash.' -r -f
complete -c gnatsd -l auth -d 'Token that clients log in with, in clear text or as a bcrypt hash.' -r -f
complete -c gnatsd -l tlscert -d 'File with the certificate of the server and its chain, in PEM. Like all paths, it is relative to the working directory.' -r -F
complete -c gnatsd -l tlskey -d 'File with the private key of the certificate, in PEM.' -r -F
complete -c gnatsd -l tlscacert -d 'File with the authorities that sign client certificates, in PEM. Without it, the authorities that the system trusts are used.' -r -F
complete -c gnatsd -s l -l log -d 'File that the log is appended to. Without a file and without syslog, the server logs to standard error.' -r -F
complete -c gnatsd -l log_size_limit -d 'Size in bytes at which the log file is rotated. 0 means no limit.' -r -f
complete -c gnatsd -s r -l remote_syslog -d 'Address of a syslog server to log to, with the scheme udp, tcp or unix. A log file takes precedence.' -r -f
complete -c gnatsd -l max_traced_msg_len -d 'Maximum length of a message in the trace, in bytes. 0 means no limit.' -r -f
complete -c gnatsd -s P -l pid -d 'File that the server writes its process id to.' -r -F
complete -c gnatsd -l ports_file_dir -d 'Directory in which the server writes a JSON file with its addresses, called `gnatsd_<pid>.ports`.' -r -f -a "(__fish_complete_directories)"
complete -c gnatsd -l cores -d 'Number of shards, 1 to 64. The default is one for each CPU that the process may use.' -r -f
complete -c gnatsd -l pin -d 'Whether each shard is pinned to a CPU of its own: on, off or auto. `auto` pins the shards if they use all CPUs that the process may use, no CPU quota applies, and no filter for system calls forbids it.' -r -f -a "on\t''
off\t''
auto\t''"
complete -c gnatsd -l driver -d 'I/O driver: uring, epoll, or auto for the better one that is available.' -r -f -a "auto\t''
uring\t''
epoll\t''"
complete -c gnatsd -l cluster -l cluster_listen -d 'Starts a cluster on the address of a URL, which can contain a user and a password. The port -1 selects a free one. An empty value disables the cluster of the file.' -r -f
complete -c gnatsd -l routes -d 'URLs of other servers in the cluster, separated by commas. An empty value removes the routes of the file.' -r -f
complete -c gnatsd -l cluster_name -d 'Name of the cluster. Without it, the server adopts the name of another member.' -r -f
complete -c gnatsd -l cluster_advertise -d 'Address that other servers connect to instead of the one that the server listens on.' -r -f
complete -c gnatsd -l connect_retries -d 'Number of further attempts to connect to a server that another one has named. By default, a former member is tried for an hour, and any other server for three minutes.' -r -f
complete -c gnatsd -s c -l config -d 'Reads a configuration file. Flags take precedence over it.' -r -F
complete -c gnatsd -l test_reload -d 'With -t, prints what a reload changes in a server that was started with this configuration file and the same flags. The exit code is 1 if the server needs a restart.' -r -F
complete -c gnatsd -l rename-account -l rename_account -d 'Moves all streams of the account `old` to the account `new`, in the store directory of a stopped server, and exits. A server without accounts has its streams in `$G`.' -r -f
complete -c gnatsd -l rescue -d 'Leaves a request in the store of a member, and exits. At its next reload or start, the cluster goes on without the named members, and loses what only they had. Use `--rescue=` if all members run, but some with empty disks.' -r -f
complete -c gnatsd -l sl -l signal -d 'Sends a signal to a running server and exits: stop, quit, term, reopen, reload or ldm. stop kills the server, quit and term shut it down, and ldm starts lame duck mode. A process id or the path of a pid file can follow after `=`.' -r -f -a "stop\t''
quit\t''
term\t''
reopen\t''
reload\t''
ldm\t''"
complete -c gnatsd -l sd -l store_dir -d 'The same as `jetstream.store_dir`.' -r -f -a "(__fish_complete_directories)"
complete -c gnatsd -l tls -d 'Enables TLS with the certificate that other flags name. `--tls=false` disables TLS.'
complete -c gnatsd -l tlsverify -d 'Whether clients must present a certificate. With `optional`, they may connect without one, but not with an untrusted one. Routes always need one, and the monitoring port never asks for one.'
complete -c gnatsd -s s -l syslog -d 'Whether to log to the syslog daemon of the machine. A log file takes precedence.'
complete -c gnatsd -s T -l logtime -d 'Whether log lines start with the time.'
complete -c gnatsd -l logtime_utc -d 'Whether the time in log lines is UTC instead of local time.'
complete -c gnatsd -s D -l debug -d 'Whether to log when connections start and end.'
complete -c gnatsd -s V -l trace -l VV -d 'Whether to log every protocol line, which is slow. The key trace_verbose adds nothing.'
complete -c gnatsd -l DV -l DVV -d 'Sets debug and trace, whatever other flags say.'
complete -c gnatsd -l no_advertise -d 'Whether clients are not told the addresses of other servers.'
complete -c gnatsd -s t -d 'Checks the configuration file and exits. The last line counts the settings that will be ignored.'
complete -c gnatsd -l strict -d 'Makes each setting that would be ignored an error, with -t, at the start and in a reload.'
complete -c gnatsd -l check-store -l check_store -d 'Verifies every record in the store directory of a stopped server, says what a start would do, and changes nothing. For the streams of a nats-server, which may be running, it tries the import. The exit code is 1 if something is damaged or would be refused.'
complete -c gnatsd -l remove-imported -l remove_imported -d 'Removes the files of each stream of nats-server that has been imported whole, and exits. gnatsd may be running, but nats-server must not. The exit code is 1 if a stream is kept.'
complete -c gnatsd -s h -l help -d 'Prints all flags and exits.'
complete -c gnatsd -s v -l version -d 'Prints the version and exits.'
complete -c gnatsd -l build -d 'Prints the version, the git commit with its time, the profile and the target of this build, and exits.'
complete -c gnatsd -l help_tls -d 'Prints an example of a tls block and the names of cipher suites and curves, and exits.'
complete -c gnatsd -l js -l jetstream -d 'Enables JetStream.'
