#!/bin/sh
# The test program for kcat. doc.go describes its commands.
set -eu
command=$1 bootstrap=$2 topic=$3
shift 3
format='%p %o %T %k %s %h\n'

case $command in
produce)
	input=$(cat)
	for codec; do
		printf '%s\n' "$input" | kcat -b "$bootstrap" -P -t "$topic" -K ' ' -z "$codec" -H "codec=$codec"
	done
	;;
consume)
	exec kcat -b "$bootstrap" -G "$1" -X auto.offset.reset=earliest -u -Z -f "$format" "$topic"
	;;
seek)
	for start in "$1" "s@$2"; do
		kcat -b "$bootstrap" -C -t "$topic" -p 0 -o "$start" -c 1 -Z -f "$format"
	done
	;;
*)
	echo "unknown command $command" >&2
	exit 2
	;;
esac
