#!/bin/sh
# Run the scenarios that build.sh has put into FOLDER: run.sh FOLDER ARGUMENT...
# Loading classes is most of a run's cost, so the first run saves them in an archive for the others.
home=$1
shift
set -- -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+IgnoreUnrecognizedVMOptions -Xlog:disable -cp "$home/libs/*" Compat "$@"
[ ! -e "$home/classes.jsa" ] || exec java -XX:SharedArchiveFile="$home/classes.jsa" "$@"
case " $* " in *" consume "* | *" follow "*) exec java "$@" ;; esac # it is killed, so it would save nothing
mkdir "$home/first-run" 2>/dev/null || exec java "$@"
java -XX:ArchiveClassesAtExit="$home/first-run/classes.jsa" "$@" || exit
[ ! -e "$home/first-run/classes.jsa" ] || mv "$home/first-run/classes.jsa" "$home"
