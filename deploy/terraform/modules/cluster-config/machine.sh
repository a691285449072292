#!/bin/sh
# Makes a fresh machine a broker: its volume, the package, its files. cloud-init puts it beside machine.conf and files.
#
#   machine.sh bootstrap   all of it; may be repeated, and goes on where it was
#   machine.sh fetch       get the files again: before each start of the broker, and every hour for renewed certificates
#   machine.sh format DEV  make a file system on a volume that was never written
#
# machine.conf sets DEVICE (empty: no volume of its own), BLANK ("zeros" if a new volume never reads as random bytes), PACKAGE (URL or
# path of a .deb or .rpm), SHA256 (of it) and GROUP (that may read the files). Each line of files is MODE PATH COMMAND: what the command
# prints becomes the file.
set -eu
umask 077

BLANK=zeros-or-random
RENEW_SECONDS=30   # limits a command whose file exists, and so the delay of a start
CREATE_SECONDS=300 # limits a command whose file is missing

here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=/dev/null # cloud-init writes it
. "$here/machine.conf"

fail() { echo "machine.sh: $*" >&2; exit 1; }

# format leaves a volume with anything on it alone: it is that of a machine before this one.
format() {
	code=0
	found=$(blkid -p -o export "$1" 2>&1) || code=$?
	# An Atari partition table has no magic number, so blkid sometimes finds one in random bytes.
	if [ "$code" = 0 ] && [ "$(echo "$found" | grep 'TYPE=')" = PTTYPE=atari ]; then code=2; fi
	case $code in
	0) echo "$1 has a file system: $(echo "$found" | tr '\n' ' ')" ;;
	2) # nothing was recognised, or it could not be read
		blank "$1"
		mkfs.ext4 -q -m 0 "$1" </dev/null
		;;
	*) fail "$1 is left as it is, for nobody can tell what it holds: $found" ;;
	esac
}

# blank fails unless the first and the last 256 MiB read as those of a new volume. ext4 has its superblock and the first copy of it there,
# and what is kept at the end of a disk is found too.
blank() {
	size=$(blockdev --getsize64 "$1" 2>/dev/null || stat -c %s "$1")
	part=$((size < 256 << 20 ? size : 256 << 20))
	[ "$part" -gt 0 ] || fail "$1 is left as it is: it has no size"
	for start in 0 $((size - part)); do
		if zeros "$1" "$start" "$part"; then continue; fi
		at=$start
		while [ "$at" -lt $((start + part)) ]; do
			bytes=$((size - at < 1 << 20 ? size - at : 1 << 20))
			zeros "$1" "$at" "$bytes" || random "$1" "$at" "$bytes" ||
				fail "$1 is left as it is: it has no file system but is not empty after byte $at. If nobody needs what it holds: blkdiscard --zeroout $1"
			at=$((at + bytes))
		done
		[ "$part" -lt "$size" ] || break
	done
}

# zeros DEVICE OFFSET BYTES reports whether a range holds only zeros.
zeros() {
	code=0
	said=$(cmp -n "$3" -i "$2:0" "$1" /dev/zero 2>&1) || code=$?
	[ "$code" -le 1 ] || fail "$1 is left as it is: it cannot be read: $said"
	return "$code"
}

# random DEVICE OFFSET BYTES reports whether a range looks like the unwritten blocks of an encrypted volume: gzip cannot shrink it. One
# superblock in a MiB of random bytes saves more than gzip adds. A read that fails also gives fewer bytes.
random() {
	[ "$BLANK" = zeros-or-random ] &&
		[ "$(dd if="$1" iflag=skip_bytes,fullblock skip="$2" bs="$3" count=1 status=none | gzip -1 | wc -c)" -gt $(($3 + 18)) ] # header, trailer
}

# volume waits for the volume, which is attached when the machine runs already.
volume() {
	[ -n "$DEVICE" ] || return 0
	left=600
	until [ -b "$DEVICE" ]; do
		[ "$left" -gt 0 ] || fail "$DEVICE is not attached after 10 minutes"
		left=$((left - 1))
		sleep 1
	done
	if ! mountpoint -q /var/lib/trunkline; then format "$(readlink -f "$DEVICE")"; fi
	systemctl start var-lib-trunkline.mount
}

# package installs it, unless it is there.
package() {
	[ ! -x /usr/bin/trunklined ] || return 0
	file=$PACKAGE
	case $PACKAGE in
	https://*)
		file=$here/${PACKAGE##*/}
		curl --fail --silent --show-error --location --retry 5 --connect-timeout 30 --speed-time 60 --output "$file" "$PACKAGE"
		;;
	esac
	if [ -n "$SHA256" ]; then echo "$SHA256  $file" | sha256sum --check --quiet || fail "$PACKAGE is another file than expected"; fi
	case $file in
	*.deb) DEBIAN_FRONTEND=noninteractive apt-get install -y "$file" ;;
	*.rpm) dnf install -y "$file" ;;
	*) fail "$PACKAGE is neither .deb nor .rpm" ;;
	esac
}

# fetch runs all commands at once, so that a source that does not answer delays a start by one time limit, however many files there are.
fetch() {
	pids=
	while read -r mode path command; do
		fetch_file "$mode" "$path" "$command" &
		pids="$pids $!"
	done <"$here/files"
	code=0
	for pid in $pids; do wait "$pid" || code=1; done
	[ "$code" = 0 ] || exit 1
}

# fetch_file MODE PATH COMMAND keeps the file if the command fails: a broker that has its files can start while their source is away.
fetch_file() {
	mkdir -p "$(dirname "$2")"
	new=$2.new.$$ # the hourly run can coincide with a start
	trap 'rm -f "$new"' EXIT
	limit=$CREATE_SECONDS
	[ ! -s "$2" ] || limit=$RENEW_SECONDS
	code=0
	timeout -k 2 "$limit" sh -c "$3" >"$new" </dev/null || code=$?
	case $code in
	124 | 137) why="did not finish in $limit seconds" ;;
	*) why=failed ;;
	esac
	if [ "$code" = 0 ] && [ -s "$new" ]; then
		chgrp "$GROUP" "$new"
		chmod "$1" "$new"
		cmp -s "$new" "$2" || mv "$new" "$2"
	elif [ -s "$2" ]; then
		echo "machine.sh: $2 stays as it was: $3 $why" >&2
	else
		fail "there is no $2: $3 $why"
	fi
}

bootstrap() {
	volume
	package
	fetch
	systemd-tmpfiles --create trunkline.conf # the volume's own directory belongs to root at first
	systemctl enable --now trunklined trunkline-files.timer
}

case $1 in
bootstrap | fetch) "$1" ;;
format) format "$2" ;;
*) fail "unknown word $1" ;;
esac
