#!/usr/bin/env bash
# Makes a package for Debian and what is like it: build.sh BINARY [DIRECTORY]. Needs dpkg-deb and nothing else. Prints the path of the package.
set -euo pipefail
umask 022
binary=$(realpath "$1")
out=$(realpath "${2:-.}")
cd "$(dirname "$0")/.."
version=$("$binary" --version | cut -d ' ' -f 2)
architecture=$(dpkg --print-architecture)
package=$(mktemp -d)
trap 'rm -rf "$package"' EXIT
chmod 755 "$package"

# /usr/bin/cluster and its manual page belong to graphviz.
install -D -m 755 "$binary" "$package/usr/bin/cluster-fabric"
sed 's,/usr/bin/cluster ,/usr/bin/cluster-fabric ,' systemd/cluster-agent.service |
  install -D -m 644 /dev/stdin "$package/usr/lib/systemd/system/cluster-agent.service"
install -D -m 600 systemd/agent.env "$package/etc/cluster/agent.env"
install -D -m 644 systemd/service-socket.conf -t "$package/usr/share/cluster-agent"
cat ../LICENSE-MIT ../LICENSE-APACHE | install -D -m 644 /dev/stdin "$package/usr/share/doc/cluster-agent/copyright"
"$binary" man "$package/usr/share/man/man1"
mv "$package"/usr/share/man/man1/cluster{,-fabric}.1
gzip -9 -n "$package"/usr/share/man/man1/*
mkdir -p "$package/usr/share/bash-completion/completions" "$package/usr/share/zsh/vendor-completions" "$package/usr/share/fish/vendor_completions.d"
"$binary" completions bash >"$package/usr/share/bash-completion/completions/cluster"
"$binary" completions zsh >"$package/usr/share/zsh/vendor-completions/_cluster"
"$binary" completions fish >"$package/usr/share/fish/vendor_completions.d/cluster.fish"

mkdir "$package/DEBIAN"
# The latest version of the C library that the program asks for.
libc=$(grep -ao 'GLIBC_2\.[0-9]*' "$binary" | sort -Vu | tail -1)
systemd='[ -d /run/systemd/system ] && [ -z "${DPKG_ROOT:-}" ]'
printf '#!/bin/sh\nset -e\nif %s; then systemctl daemon-reload; fi\n' "$systemd" | tee "$package/DEBIAN/postinst" >"$package/DEBIAN/postrm"
# A program that is gone is nobody's member. An upgrade leaves it running until its owner restarts it.
printf '#!/bin/sh\nset -e\nif [ "$1" = remove ] && %s; then systemctl disable --now cluster-agent; fi\n' "$systemd" >"$package/DEBIAN/prerm"
# The short name is a link that no package owns: it is made if the name is free, and graphviz may replace it.
link='"${DPKG_ROOT:-}/usr/bin/cluster"'
echo "[ -e $link ] || ln -sf cluster-fabric $link" >>"$package/DEBIAN/postinst"
echo "[ \"\$(readlink $link)\" != cluster-fabric ] || rm $link" >>"$package/DEBIAN/prerm"
chmod 755 "$package/DEBIAN"/p*
# What its owner has changed stays through upgrades.
echo /etc/cluster/agent.env >"$package/DEBIAN/conffiles"
cat >"$package/DEBIAN/control" <<CONTROL
Package: cluster-agent
Version: $version
Architecture: $architecture
Maintainer: The cluster fabric authors <nobody@localhost>
Installed-Size: $(du -ks "$package" | cut -f 1)
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1
Section: net
Priority: optional
Description: who is in the cluster and alive
 An agent that is a member of a cluster, and the tools around it. It finds the
 others, knows within milliseconds when one of them dies, and says why it holds
 what it holds. Set CLUSTER_TOKEN and CLUSTER_JOIN in /etc/cluster/agent.env,
 and enable the service cluster-agent.
CONTROL
dpkg-deb --root-owner-group --build "$package" "$out/cluster-agent_${version}_$architecture.deb" >/dev/null
echo "$out/cluster-agent_${version}_$architecture.deb"
