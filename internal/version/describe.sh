#!/bin/sh
# Prints the version of the work tree. Between releases, the number in version.go is followed by the count of commits,
# by which package managers sort the builds, and by the commit: 1.2.0-dev+345.gabc1234.
set -eu
cd "$(dirname "$0")"
number=$(sed -n 's/^const Release = "\(.*\)"$/\1/p' version.go)
if [ "${number:?}" != "${number%-dev}" ] && commits=$(git rev-list --count HEAD 2>/dev/null); then
	number=$number+$commits.g$(git describe --always --abbrev=8 --exclude '*' --dirty=.dirty)
fi
echo "$number"
