# A converted project behind the front, a single variable, the private network, and a strict cluster.

fill() {
    mkdir blog
    echo 'web: /bin/busybox httpd -f -p $PORT' >blog/Procfile
    echo 'the blog' >blog/index.html
    fleetctl cluster network enable
    fleetctl cluster front enable --authority https://127.0.0.1:9/directory
    (cd blog; fleetctl convert . --domain http://blog.example.com)
    fleetctl apply blog/deploy/blog
    fleetctl credential set --set blog THEME=dark
    fleetctl cluster strict enable
}

check() {
    eventually has 1 'the blog' curl --noproxy '*' --connect-to ::127.0.0.1: http://blog.example.com
    has 1 dark fleetctl exec blog-web printenv THEME
    has 1 strict fleetctl cluster strict
    eventually fleetctl cluster check
}
