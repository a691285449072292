#!/bin/sh
# Prints the version of the work tree. Unless the tree is exactly a release, the number in version.go is followed by the
# count of commits, by which package managers sort the builds, and by the commit: 1.2.0-dev+345.gabc1234.
set -eu
cd "$(dirname "$0")"
number=$(sed -n 's/^const Release = "\(.*\)"$/\1/p' version.go)
# An unpacked tarball has no commit, even inside another repository.
if git ls-files --error-unmatch version.go >/dev/null 2>&1; then
	commit=$(git describe --always --abbrev=8 --exclude '*' --dirty=.dirty)
	case $number+$commit in
	*-dev+* | *.dirty) number=$number+$(git rev-list --count HEAD).g$commit ;;
	esac
fi
echo "${number:?}"
