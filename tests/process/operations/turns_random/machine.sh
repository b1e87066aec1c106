#!/bin/sh
# The check (`machine.sh check`) and the command (`machine.sh apply`) of a machine. They record in the journal what
# happens to which settings. The value of `port` decides the outcome.
#
# JOURNAL is the file, MACHINE the name, and SYNC_PID the process id of the `sync` that runs this script.

# A line is one write in append mode, so the journal has the order of real time.
record() { echo "$1 $MACHINE $SYNC_PID $settings" >>"$JOURNAL"; }

cd -P "$QUORATE_SYNC_DIRECTORY" || exit
[ ! -d ..data ] || cd -P ..data || exit
settings=
for file in *; do
    read -r value <"$file"
    settings=$settings$file=$value,
done

if [ "$1" = check ]; then
    record checked
    case $settings in *port=rejected*) exit 1 ;; esac
    exit 0
fi

record began
# A service takes time to restart. Without that, turns that overlap would rarely show.
sleep 0.1
case $settings in
    *port=failing*) exit 1 ;;
    *port=fatal*)
        # If `sync` has died already, the parent is another process.
        [ "$PPID" != "$SYNC_PID" ] || kill -9 "$SYNC_PID"
        exit 1
        ;;
esac
record succeeded
