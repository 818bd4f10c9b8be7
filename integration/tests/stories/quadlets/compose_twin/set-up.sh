# $0 is docker or podman.
mkdir -p /root/image /root/project/conf
cd /root/image
mkdir -p bin etc seeded tmp www
cp /usr/bin/busybox bin/
for name in $(busybox --list | grep -vx busybox); do ln -s busybox bin/$name; done
printf 'root:x:0:0::/root:/bin/sh\napp:x:70:70::/home/app:/bin/sh\n' >etc/passwd
printf 'root:x:0:\napp:x:70:\nextra:x:71:app\n' >etc/group
echo 'from the image' | tee seeded/file >www/index.html
chown -R 70:70 seeded
chmod 750 seeded
chmod 1777 tmp
cat >bin/serve <<'END'
#!/bin/sh
for signal in TERM USR1; do trap "echo $signal >>${SIGNALS:-/dev/null}; exit 0" $signal; done
httpd -p ${PORT:-80} -h /www
sleep 9999 & wait
END
cat >bin/get <<'END'
#!/bin/sh
for attempt in $(seq 20); do wget -T 2 -qO- "http://$1/" 2>/dev/null && exit; usleep 500000; done
echo "no answer from $1"
END
chmod +x bin/serve bin/get
tar -cf ../image.tar .
$0 import -c 'CMD ["serve"]' -c 'ENV T_IMAGE=image' -c 'ENV PATH=/bin' ../image.tar localhost/box

cd /root/project
echo setting >conf/app.conf
echo 'open sesame' >key.txt
cat >.env <<'END'
WORD="two words" # a comment
PASSWORD='p$w%d'
END
cat >app.env <<'END'
T_FILE="a\tb ${WORD}"
T_SINGLE='$WORD # kept'
T_BOTH=file
export T_SPACE= padded  # dropped
END
