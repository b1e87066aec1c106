var R,Pr,kn,we,wn,$t,Rr,It,Cr,Tn,xn,ts,dt=Symbol.for("pv"),Bt={},jt=[],ns=/^m(i|n|o|s|text|space)$/,wr=Array.isArray,Mn=jt.slice,Be=Object.assign;function $e(e){e&&e.parentNode&&e.remove()}function xr(e,t,n){var r,o,s,a={},c=arguments.length;for(s in t)s=="key"?r=t[s]:s=="ref"&&typeof e!="function"?o=t[s]:a[s]=t[s];return c>2&&(a.children=c>3?Mn.call(arguments,2):n),ut(e,a,r,o,null)}function ut(e,t,n,r,o){var s={type:e,props:t,key:n,ref:r,__k:null,__:null,__b:0,__e:null,__c:null,constructor:dt,__v:o||++Pr,__i:-1,__u:0};return!o&&R.vnode&&R.vnode(s),s}function _(e){return e.children}function Je(e,t){this.props=e,this.context=t,this.__g=0}function je(e,t){if(t!=null){for(var n;t<e.__k.length;t++)if((n=e.__k[t])&&n.__e)return n.__e;if(typeof e.type!="function"||e.props.__P)return null}return e.__&&je(e.__,e.__i+1)}function Sr(e){(8&e.__g||(e.__g|=8,we.push(e),$t++))&&wn==R.debounceRendering||((wn=R.debounceRendering)||queueMicrotask)(kr)}function kr(){try{for(var e,t,n,r,o,s,a,c=1;we.length;)if(R.__k&&R.__k(),we.length>c&&we.sort(Rr),e=we.shift(),c=we.length,e&&8&e.__g&&(o=e.__P)&&(r=(t=e.__v).__e,s=[],a=[],(n=Be({constructor:dt},t)).__v=t.__v+1,R.vnode&&R.vnode(n),An(o,n,t,e.__n,o.namespaceURI,32&t.__u?[r]:null,s,r||je(t),32&t.__u,a),n.__v=t.__v,n.__.__k[n.__i]=n,Er(s,n,a),t.__=t.__e=null,n.__e!=r))for(;(n=n.__)&&n.__c&&!n.props.__P;)n.__e=null,n.__k.some(function(l){return l&&(n.__e=l.__e)})}finally{($t=we.length)&&(wn||queueMicrotask)(kr)}}function Tr(e,t,n,r,o,s,a,c,l,d,u){var f,p,m,v,y,g,S,h=r.__k||jt;for(wr(t)||(t=[t]),l=rs(n,t,h,l,g=t.length),f=0;f<g;f++)(m=n.__k[f])!=null&&(p=~m.__i&&h[m.__i]||Bt,m.__i=f,S=An(e,m,p,o,s,a,c,l,d,u),v=m.__e,(p.ref!=m.ref||8&p.__u)&&(p.ref&&En(p.ref,null,m,p),m.ref&&u.push(m.ref,m.__c||v,m)),y=y||v,!(4&m.__u)||m.__v&&l&&l==p.__e&&typeof m.type=="function"?typeof m.type=="function"&&S!==void 0?l=S:v&&(l=v.nextSibling):l=Mr(m,l,e,!p.__v),p.__&&(p.__=p.__e=null),m.__u&=-21);return n.__e=y,l}function rs(e,t,n,r,o){var s,a,c,l,d,u,f,p,m,v=n.length,y=v,g=0,S=0,h=e.__k=Array(o);for(s=0;s<o;s++)(a=t[s])!=null&&typeof a!="boolean"&&typeof a!="function"?(typeof a!="object"||a.constructor===String?a=h[s]=ut(null,a):wr(a)?a=h[s]=ut(_,{children:a}):a.constructor===dt&&a.__b?a=h[s]=ut(a.type,a.props,a.key,a.ref,a.__v):h[s]=a,l=s+g,a.__=e,a.__b=e.__b+1,c=null,~(d=a.__i=os(a,n,l,y))&&(y--,(c=n[d])&&(c.__u|=2)),c&&c.__v?(a.__u|=16,d==l-1?g--:d==l+1?g++:d!=l&&(d>l?g--:g++,S=1)):(~d||(o>v?g--:o<v&&g++),typeof a.type!="function"&&(a.__u|=4))):h[s]=null;if(S){for(u=[],f=[],s=0;s<o;s++)if((a=h[s])&&16&a.__u){for(g=0,p=u.length;g<p;)u[m=g+p>>1]<a.__i?g=m+1:p=m;u[g]=a.__i,f[s]=g+1}for(g=u.length;s--;)f[s]&&(f[s]==g?g--:h[s].__u|=4)}if(y)for(s=0;s<v;s++)!(c=n[s])||2&c.__u||(c.__e==r&&(r=je(c)),Ln(c,c));return r}function Mr(e,t,n,r){var o,s,a,c,l;if(typeof e.type=="function"){if(e.props.__P)return t;if(o=e.__k)for(s=0;s<o.length;s++)(a=o[s])&&(a.__=e,t=Mr(a,t,n,!1));return t}for(t&&!t.parentNode&&(t=je(e))&&!t.parentNode&&(t=null),c=e.__e,l=t;l&&l.nodeType==8;)l=l.nextSibling;for(c!=l&&(!r&&n.moveBefore&&c.parentNode?n.moveBefore(c,t):n.insertBefore(c,t||null)),t=c;(t=t&&t.nextSibling)&&t.nodeType==8&&!t.data.startsWith("$s"););return t}function os(e,t,n,r){var o,s=e.key,a=e.type,c=t[n],l=c&&!(2&c.__u);if(c===null&&s==null||l&&s==c.key&&a==c.type)return n;if(r>(l?1:0)){for(o=n-1;o>=0;o--)if((c=t[o])&&!(2&c.__u)&&s==c.key&&a==c.type)return o;for(o=n+1;o<t.length;o++)if((c=t[o])&&!(2&c.__u)&&s==c.key&&a==c.type)return o}return-1}function _r(e,t,n){n==null&&(n=""),t[0]=="-"?e.setProperty(t,n):e[t]=n}function Dt(e,t,n,r,o){var s,a;if(t=="style")if(typeof n=="string")e.style.cssText=n;else{if(typeof r=="string"&&(e.style.cssText=r=""),r)for(t in r)n&&t in n||_r(e.style,t);if(n)for(t in n)r&&n[t]===r[t]||_r(e.style,t,n[t])}else if(t[0]=="o"&&t[1]=="n")typeof n!="function"&&(n=null),(e.__e||(e.__e={}))[t]=n,n&&typeof r=="function"||(a=xn[t]||(xn[t]=is(t)),(e.__a||(e.__a={}))[t]=Tn,s=t!=(t=t.replace(Cr,"$1")),(t=t.slice(2))[0]<"a"&&(t=t.toLowerCase()),n?e.addEventListener(t,a,s):e.removeEventListener(t,a,s));else{if(o=="http://www.w3.org/2000/svg")t=t.replace(/xlink(H|:h)/,"h").replace(/sName$/,"s");else if(t!="width"&&t!="height"&&t!="href"&&t!="list"&&t!="form"&&t!="tabIndex"&&t!="download"&&t!="rowSpan"&&t!="colSpan"&&t!="role"&&t!="popover"&&t in e)try{return void(e[t]=n??"")}catch{}if(typeof n=="function")return;n==null||n===!1&&t[4]!="-"?e.removeAttribute(t):e.setAttribute(t,t=="popover"&&n==1?"":n)}}function is(e){return function(t){var n=this.__e;if(n){if(n=n[e],t[It]==null)t[It]=Tn++;else if(t[It]<this.__a[e])return;return n(R.event?R.event(t):t)}}}function An(e,t,n,r,o,s,a,c,l,d){var u,f,p,m,v,y,g,S,h,w,T,he,Qe,lt,pe,yr,Ce,Ve,ye=t.type;if(t.constructor!==dt)return null;128&n.__u&&(l=32&n.__u,u=n.__c.__z)&&(t.__u|=l,f=s=[],u.nodeType==8?c=Vt(u,s):s.push(u),c=s[0]||c),(u=R.__b)&&u(t);e:if(typeof ye=="function"){p=a.length;try{if(S=t.props,h=(u=ye.prototype)&&u.render,w=(u=ye.contextType)&&r[u.__c],T=u?w?w.props.value:u.__:r,(m=n.__c)?(t.__c=m,2&m.__g&&(m.__g|=1)):(h?t.__c=m=new ye(S,T):(t.__c=m=new Je(S,T),m.constructor=ye,m.render=as),w&&w.sub(m),m.state||(m.state={}),m.__n=r,m.__g|=8,m.__h=[],m.__k=[]),h&&(m.__s||(m.__s=m.state),ye.getDerivedStateFromProps&&(m.__s==m.state&&(m.__s=Be({},m.__s)),Be(m.__s,ye.getDerivedStateFromProps(S,m.__s)))),v=m.props,y=m.state,m.__v=t,n.__c){if(S!==v&&h&&!ye.getDerivedStateFromProps&&m.componentWillReceiveProps&&m.componentWillReceiveProps(S,T),t.__v==n.__v&&!(8&m.__g)||!(4&m.__g)&&m.shouldComponentUpdate&&m.shouldComponentUpdate(S,m.__s,T)===!1){t.__v!=n.__v&&(m.props=S,m.state=m.__s,m.__g&=-9),t.__e=n.__e,t.__k=n.__k,t.__k.some(function(ee){ee&&(ee.__=t)}),jt.push.apply(m.__h,m.__k),m.__k=[],m.__h.length&&a.push(m),c=je(n);break e}m.componentWillUpdate&&m.componentWillUpdate(S,m.__s,T),h&&m.componentDidUpdate&&m.__h.push(function(){m.componentDidUpdate(v,y,g)})}else h&&!ye.getDerivedStateFromProps&&m.componentWillMount&&m.componentWillMount(),h&&m.componentDidMount&&m.__h.push(m.componentDidMount);m.context=T,m.props=S,m.__P=e,m.__g&=-5,he=R.__r,Qe=h?1:25;do m.__g&=-9,he&&he(t),u=m.render(m.props,m.state=m.__s,m.context);while(8&m.__g&&--Qe);h&&(jt.push.apply(m.__h,m.__k),m.__k=[]),m.state=m.__s,m.getChildContext&&(r=Be({},r,m.getChildContext())),h&&n.__c&&m.getSnapshotBeforeUpdate&&(g=m.getSnapshotBeforeUpdate(v,y)),lt=u&&u.type===_&&u.key==null?u.props.children:u,S.__P&&(u=c,o=(e=S.__P).namespaceURI,l=s=null,n.props&&n.props.__P!=e&&(n.__k.some(function(ee){ee&&Ln(ee,ee)}),n.__k=null),c=n.__k&&je(n,0)),c=Tr(e,lt,t,n,r,o,s,a,c,l,d),S.__P&&(t.__e=null,c=u),t.__u&=-161,f&&f.some($e),m.__h.length&&a.push(m),1&m.__g&&(m.__g&=-4)}catch(ee){if(a.length=p,t.__v=null,l||s)if(ee&&ee.then){if(t.__u|=128|l,s){for(~(Ce=s.indexOf(c||void 0))||(Ce=s.length);(Ve=s[Ce-1])&&Ve.nodeType==8;)Ce--;for(;Ce<s.length;Ce++)if(Ve=s[Ce])if(s[Ce]=null,pe){if(Ve==yr)break}else{if(Ve.nodeType!=8)break;Ve.data.startsWith("$s")&&(yr=Vt(pe=Ve))}}if(!pe){for(;c&&c.nodeType==8&&c.nextSibling;)c=c.nextSibling;pe=c}(u=Vt(pe=t.__c.__z||(t.__c.__z=pe)))?(t.__e=pe,c=u):t.__e=c,c=c&&c.nextSibling}else s&&s.some($e);else t.__e=n.__e;t.__k||(t.__k=n.__k||[]),t.__k.some(function(br){br&&(br.__=t)}),ee&&ee.then||Ar(t),(u=n.__c)&&u.__v!=t&&((t.__c=u).__v=t),R.__e(ee,t,n)}}else c=t.__e=ss(n.__e,t,n,r,o,s,a,l,d,e);return(u=R.diffed)&&u(t),c}function Vt(e,t){if(e&&e.nodeType==8&&e.data.startsWith("$s"))for(var n=1;e=e.nextSibling;){if(e.nodeType==8){if(e.data.startsWith("$s"))n++;else if(e.data.startsWith("/$s")&&!--n)return e}t&&t.push(e)}}function Ar(e){e&&(e.__c&&(e.__c.__g|=4),e.__k&&e.__k.some(Ar))}function Er(e,t,n){for(var r=0;r<n.length;)En(n[r++],n[r++],n[r++]);R.__c&&R.__c(t,e),e.some(function(o){try{e=o.__h,o.__h=[],e.some(function(s){s.call(o)})}catch(s){R.__e(s,o.__v)}})}function ss(e,t,n,r,o,s,a,c,l,d){var u,f,p,m,v,y,g,S,h=n.props||Bt,w=t.props,T=t.type;if(T=="svg"?o="http://www.w3.org/2000/svg":T=="math"?o="http://www.w3.org/1998/Math/MathML":o||(o="http://www.w3.org/1999/xhtml"),s){for(u=0;u<s.length;u++)if((v=s[u])&&(T?v.localName==T:v.nodeType==3)){e=v,s[u]=null;break}}if(!e){if(S=d.ownerDocument||document,!T)return S.createTextNode(w);e=S.createElementNS(o,T,w.is?w:d),c&&(R.__m&&R.__m(t,s),c=!1),s=null}if(T){if(d=T=="template"&&e.content||e,s=T=="textarea"&&w.defaultValue!=null?null:s&&Mn.call(d.childNodes),!c&&s)for(h={},u=0;u<e.attributes.length;u++)h[(v=e.attributes[u]).name]=v.value;for(u in h)v=h[u],u=="dangerouslySetInnerHTML"?p=v:u=="children"||u in w||u=="value"&&"defaultValue"in w||u=="checked"&&"defaultChecked"in w||Dt(e,u,null,v,o);for(u in w)v=w[u],u=="children"?m=v:u=="dangerouslySetInnerHTML"?f=v:u=="value"?y=v:u=="checked"?g=v:c&&typeof v!="function"||h[u]===v||Dt(e,u,v,h[u],o);f?(c||p&&(f.__html==p.__html||f.__html==e.innerHTML)||(e.innerHTML=f.__html),t.__k=[]):(p&&(e.textContent=""),(T=="foreignObject"||o=="http://www.w3.org/1998/Math/MathML"&&ns.test(T))&&(o="http://www.w3.org/1999/xhtml"),Tr(d,m,t,n,r,o,s,a,s?s[0]:n.__k&&je(n,0),c,l),s&&s.some($e)),c&&T!="textarea"||(u="value",T=="progress"&&y==null?e.removeAttribute(u):y==null||y===e[u]&&(T!="progress"||y)||Dt(e,u,y,h[u],o),u="checked",g!=null&&g!=e[u]&&Dt(e,u,g,h[u],o))}else h===w||c&&e.data==w||(e.data=w);return e}function En(e,t,n,r){try{typeof e=="function"?t?t.__x=e(t)||1:r&&(r=r.__c||r.__e)&&(t=r.__x)&&(r.__x=null,typeof t=="function"?t():e(null)):e.current=t}catch(o){R.__e(o,n)}}function Ln(e,t,n){var r,o,s,a;if(R.unmount&&R.unmount(e),!(r=e.ref)||r.current&&r.current!=e.__e||En(r,null,t,e),r=e.__c){if(r.componentWillUnmount)try{r.componentWillUnmount()}catch(c){R.__e(c,t)}r.__P=r.__n=null}if(r=e.__k)for(a=0;a<r.length;a++)r[a]&&Ln(r[a],t,typeof e.type!="function"||n&&!e.props.__P);n||((r=e.__c)&&(r=r.__z)&&(o=Vt(r,s=[]))&&(r==e.__e&&s.some($e),$e(o),$e(r)),$e(e.__e)),e.__e=e.__c=e.__=null}function as(e,t,n){return this.constructor(e,n)}function Lr(e,t){var n,r,o,s;R.__&&R.__(e,t),t.nodeType==9&&(t=t.documentElement),r=(n=e&&32&e.__u)?null:t.__k,t.__k=ut(_,{children:[e]}),o=[],s=[],An(t,t.__k,r||Bt,Bt,t.namespaceURI,r?null:t.firstChild?Mn.call(t.childNodes):null,o,r?r.__e:t.firstChild,n,s),Er(o,t.__k,s),t.__k.props.children=null}R={__e:function(e,t,n,r){for(var o,s,a;t=t.__;)if((o=t.__c)&&(t=o.__v)&&!(1&o.__g)){o.__g|=4;try{if((a=(s=o.constructor)&&s.getDerivedStateFromError)&&o.setState(s.getDerivedStateFromError(e)),o.componentDidCatch&&(o.componentDidCatch(e,r||{}),a=1),a&&8&o.__g)return void(o.__g|=2)}catch(c){e=c}}throw $t=0,e}},Pr=0,kn=function(e){return e!=null&&e.constructor===dt},Je.prototype.setState=function(e,t){var n=this.__s;n&&n!=this.state||(n=this.__s=Be({},this.state)),typeof e=="function"&&(e=e(Be({},n),this.props)),e&&(Be(n,e),this.__v&&(t&&this.__k.push(t),Sr(this)))},Je.prototype.forceUpdate=function(e){this.__v&&(this.__g|=4,e&&this.__h.push(e),Sr(this))},Je.prototype.render=_,we=[],$t=0,Rr=function(e,t){return e.__v.__b-t.__v.__b},It=Symbol(),Cr=/(PointerCapture)$|Capture$/i,Tn=0,xn={},ts=0;var jr,Z,Or,On=Object.is,Ft=0,Fr=[],qt=[],q=R,Nr=q.__r,Dr=q.diffed,Ir=q.__c,Vr=q.unmount;function Ht(e){var t=jr++;q.__h&&q.__h(Z,t,Ft||e),Ft=0;var n=Z.__H||(Z.__H={__:[],__h:[]});return n.__[t]||(n.__[t]={})}function O(e){return Ft=1,cs(Hr,e)}function cs(e,t,n){var r,o=Ht(2);return o.t=e,o.__c||(o.__=[n?n(t):Hr(void 0,t),function(s){var a=(o.__N||o.__)[0],c=o.t(a,s);On(a,c)||(o.__N=[c,o.__[1]],o.__c.setState({}))}],o.__c=Z,Z.__f||(Z.__f=!0,Z.shouldComponentUpdate=(r=Z.shouldComponentUpdate,function(s,a,c){var l=this.__H;if(!l)return!0;var d=!1,u=this.props!=s;if(l.__.some(function(p){p.__N&&(d=!0,On(p.__[0],p.__N[0])||(u=!0))}),r){var f=r.call(this,s,a,c);return d?f||u:f}return!d||u}))),o.__}function k(e,t){var n=Ht(3);!q.__s&&Dn(n.__H,t)&&(n.__P=!0,n.__=e,n.u=t,Z.__H.__h.push(n))}function Kt(e,t){var n=Ht(4);!q.__s&&Dn(n.__H,t)&&(n.__P=!1,n.__=e,n.u=t,Z.__h.push(n))}function V(e){return Ft=5,H(function(){return{current:e}},[])}function H(e,t){var n=Ht(7);return Dn(n.__H,t)&&(n.__=e(),n.__H=t),n.__}function qr(e){for(var t,n=[],r=function(){try{mt(t)}catch(o){e?q.__e(o,{__:(t=t.__P)&&t.__v}):(t.__c=function(){throw o},n.push(t))}};t=qt.shift();)r();qt=n}function ls(){var e;do for(qr(1);e=Fr.shift();){var t=e.__H;if(e.__P&&t)try{t.__h.some(mt),t.__h.some(Nn),t.__h=[]}catch(n){t.__h=[],q.__e(n,e.__v)}}while(qt.length)}q.__k=qr,q.__r=function(e){Nr&&Nr(e);var t=e.__c,n=t.__H;n&&(Z==t?t.__h=[]:(n.__h.some(mt),n.__h.some(Nn)),n.__h=[],n.__.some(function(r){r.__N&&(r.__=r.__N),r.u=r.__N=void 0})),Z=t,jr=0},q.diffed=function(e){Dr&&Dr(e);var t=e.__c;t&&t.__H&&(t.__H.__h.length&&Br(Fr.push(t)),t.__H.__.some(function(n){n.u&&(n.__H=n.u)})),Z=null},q.__c=function(e,t){t.some(function(n){try{n.__h.some(mt),n.__h=n.__h.filter(function(r){return!r.__||Nn(r)})}catch(r){n.__h=[function(){throw r}]}}),Ir&&Ir(e,t)},q.unmount=function(e){Vr&&Vr(e);var t,n,r=e.__c;r&&r.__H&&(r.__H.__.some(function(o){try{if(o.__P&&o.__c){if(n===void 0){for(n=e.__;n&&(!n.__c||!n.__c.__P);)n=n.__;n=n&&n.__c}o.__P=n,Br(qt.push(o))}else mt(o)}catch(s){t=s}}),r.__H=void 0,t&&q.__e(t,r.__v))};var $r=typeof requestAnimationFrame=="function";function us(e){var t=function(){clearTimeout(n),$r&&cancelAnimationFrame(r),setTimeout(e)},n=setTimeout(t,35),r=$r&&requestAnimationFrame(t)}function Br(e){e!=1&&Or==q.requestAnimationFrame||((Or=q.requestAnimationFrame)||us)(ls)}function mt(e){var t=e.__c;typeof t=="function"&&(e.__c=void 0,t())}function Nn(e){e.__c=e.__()}function Dn(e,t){return!e||e.length!=t.length||t.some(function(n,r){return!On(n,e[r])})}function Hr(e,t){return typeof t=="function"?t(e):t}var ds=Symbol.for("preact-signals");function Wt(){if(be>1)be--;else{var e,t=!1;for((function(){var o=Ut;for(Ut=void 0;o!==void 0;){var s=o.S;if(s.v===o.v)for(var a=s.t;a!==void 0;a=a.x)a.i===o.i&&(a.i=s.i);o=o.o}})();ft!==void 0;){var n=ft;for(ft=void 0,zt++;n!==void 0;){var r=n.u;if(n.u=void 0,n.f&=-3,!(8&n.f)&&zr(n))try{n.c()}catch(o){t||(e=o,t=!0)}n=r}}if(zt=0,be--,t)throw e}}function Qt(e){if(be>0)return e();In=++ms,be++;try{return e()}finally{Wt()}}var pt,D=void 0;function gt(e){var t=D,n=pt;D=void 0,pt=void 0;try{return e()}finally{D=t,pt=n}}var ft=void 0,be=0,zt=0,ms=0,In=0,Ut=void 0,Gt=0;function Kr(e){if(D!==void 0){var t=e.n;if(t===void 0||t.t!==D)return t={i:0,S:e,p:D.s,n:void 0,t:D,e:void 0,x:void 0,r:t},D.s!==void 0&&(D.s.n=t),D.s=t,e.n=t,32&D.f&&e.S(t),t;if(t.i===-1)return t.i=0,t.n!==void 0&&(t.n.p=t.p,t.p!==void 0&&(t.p.n=t.n),t.p=D.s,t.n=void 0,D.s.n=t,D.s=t),t}}function j(e,t){this.v=e,this.i=0,this.n=void 0,this.t=void 0,this.l=0,this.W=t?.watched,this.Z=t?.unwatched,this.name=t?.name}j.prototype.brand=ds;j.prototype.h=function(){return!0};j.prototype.S=function(e){var t=this,n=this.t;n!==e&&e.e===void 0&&(e.x=n,this.t=e,n!==void 0?n.e=e:gt(function(){var r;(r=t.W)==null||r.call(t)}))};j.prototype.U=function(e){var t=this;if(this.t!==void 0){var n=e.e,r=e.x;n!==void 0&&(n.x=r,e.e=void 0),r!==void 0&&(r.e=n,e.x=void 0),e===this.t&&(this.t=r,r===void 0&&gt(function(){var o;(o=t.Z)==null||o.call(t)}))}};j.prototype.subscribe=function(e){var t=this;return W(function(){var n=t.value;gt(function(){return e(n)})},{name:"sub"})};j.prototype.valueOf=function(){return this.value};j.prototype.toString=function(){return this.value+""};j.prototype.toJSON=function(){return this.value};j.prototype.peek=function(){var e=this;return gt(function(){return e.value})};Object.defineProperty(j.prototype,"value",{get:function(){var e=Kr(this);return e!==void 0&&(e.i=this.i),this.v},set:function(e){if(e!==this.v){if(zt>100)throw new Error("Cycle detected");(function(n){be!==0&&zt===0&&n.l!==In&&(n.l=In,Ut={S:n,v:n.v,i:n.i,o:Ut})})(this),this.v=e,this.i++,Gt++,be++;try{for(var t=this.t;t!==void 0;t=t.x)t.t.N()}finally{Wt()}}}});function C(e,t){return new j(e,t)}function zr(e){for(var t=e.s;t!==void 0;t=t.n)if(t.S.i!==t.i||!t.S.h()||t.S.i!==t.i)return!0;return!1}function Ur(e){for(var t=e.s;t!==void 0;t=t.n){var n=t.S.n;if(n!==void 0&&(t.r=n),t.S.n=t,t.i=-1,t.n===void 0){e.s=t;break}}}function Gr(e){for(var t=e.s,n=void 0;t!==void 0;){var r=t.p;t.i===-1?(t.S.U(t),r!==void 0&&(r.n=t.n),t.n!==void 0&&(t.n.p=r)):n=t,t.S.n=t.r,t.r!==void 0&&(t.r=void 0),t=r}e.s=n}function Fe(e,t){j.call(this,void 0,t),this.x=e,this.s=void 0,this.g=Gt-1,this.f=4}Fe.prototype=new j;Fe.prototype.h=function(){if(this.f&=-3,1&this.f)return!1;if((36&this.f)==32||(this.f&=-5,this.g===Gt))return!0;if(this.g=Gt,this.f|=1,this.i>0&&!zr(this))return this.f&=-2,!0;var e=D;try{Ur(this),D=this;var t=this.x();(16&this.f||this.v!==t||this.i===0)&&(this.v=t,this.f&=-17,this.i++)}catch(n){this.v=n,this.f|=16,this.i++}return D=e,Gr(this),this.f&=-2,!0};Fe.prototype.S=function(e){if(this.t===void 0){this.f|=36;for(var t=this.s;t!==void 0;t=t.n)t.S.S(t)}j.prototype.S.call(this,e)};Fe.prototype.U=function(e){if(this.t!==void 0&&(j.prototype.U.call(this,e),this.t===void 0)){this.f&=-33;for(var t=this.s;t!==void 0;t=t.n)t.S.U(t)}};Fe.prototype.N=function(){if(!(2&this.f)){this.f|=6;for(var e=this.t;e!==void 0;e=e.x)e.t.N()}};Object.defineProperty(Fe.prototype,"value",{get:function(){if(1&this.f)throw new Error("Cycle detected");var e=Kr(this);if(this.h(),e!==void 0&&(e.i=this.i),16&this.f)throw this.v;return this.v}});function Y(e,t){return new Fe(e,t)}function Wr(e){var t=e.j;if(e.j=void 0,typeof t=="function"){be++;var n=D;D=void 0;try{t()}catch(r){throw e.f&=-2,e.f|=8,Vn(e),r}finally{D=n,Wt()}}}function Vn(e){for(var t=e.s;t!==void 0;t=t.n)t.S.U(t);e.x=void 0,e.s=void 0,Wr(e)}function ps(e){if(D!==this)throw new Error("Out-of-order effect");Gr(this),D=e,this.f&=-2;try{8&this.f&&Vn(this)}finally{Wt()}}function Xe(e,t){this.x=e,this.j=void 0,this.s=void 0,this.u=void 0,this.f=32,this.name=t?.name,pt&&pt.push(this)}Xe.prototype.c=function(){var e=this.S();try{if(8&this.f||this.x===void 0)return;var t=this.x();typeof t=="function"&&(this.j=t)}finally{e()}};Xe.prototype.S=function(){if(1&this.f)throw new Error("Cycle detected");this.f|=1,this.f&=-9,Wr(this),Ur(this),be++;var e=D;return D=this,ps.bind(this,e)};Xe.prototype.N=function(){2&this.f||(this.f|=2,this.u=ft,ft=this)};Xe.prototype.d=function(){this.f|=8,1&this.f||Vn(this)};Xe.prototype.dispose=function(){this.d()};function W(e,t){var n=new Xe(e,t);try{n.c()}catch(o){throw n.d(),o}var r=n.d.bind(n);return r[Symbol.dispose]=r,r}var $n,ht,Jt,fs=typeof window<"u"&&!!window.__PREACT_SIGNALS_DEVTOOLS__,Qr=[],Jr=[];W(function(){$n=this.N})();function Ze(e,t){R[e]=t.bind(null,R[e]||function(){})}function vt(e){if(Jt){var t=Jt;Jt=void 0,t()}Jt=e&&e.S()}function Xr(e){var t=this,n=e.data,r=E(n);r.name="ReactiveDom",r.value=n;var o=H(function(){for(var c=t,l=t.__v;l=l.__;)if(l.__c){l.__c.__$f|=4;break}var d=Y(function(){var m=r.value.value;return m===0?0:m===!0?"":m||""}),u=Y(function(){return!Array.isArray(d.value)&&!kn(d.value)}),f=W(function(){if(this.N=Zr,u.value){var m=d.value;c.__v&&c.__v.__e&&c.__v.__e.nodeType===3&&(c.__v.__e.data=m)}}),p=t.__$u.d;return t.__$u.d=function(){f(),p.call(this)},[u,d]},[]),s=o[0],a=o[1];return s.value?a.peek():a.value}Xr.displayName="ReactiveTextNode";Object.defineProperties(j.prototype,{constructor:{configurable:!0,value:xr(_,null).constructor},type:{configurable:!0,value:Xr},props:{configurable:!0,get:function(){var e=this;return{data:{get value(){return e.value}}}}},__b:{configurable:!0,value:1}});Ze("__b",function(e,t){if(vt(),ht=void 0,typeof t.type=="string"){var n,r=t.props;for(var o in r)if(o!=="children"){var s=r[o];s instanceof j&&(n||(t.__np=n={}),n[o]=s,r[o]=s.peek())}}e(t)});Ze("__r",function(e,t){if(e(t),t.type!==_){vt();var n,r=t.__c;r&&(r.__$f&=-2,(n=r.__$u)===void 0&&(r.__$u=n=(function(o,s){var a;return W(function(){a=this},{name:s}),a.c=o,a})((function(o){return function(){var s;fs&&((s=this.y)==null||s.call(this)),o.__$f|=1,o.setState({})}})(r),typeof t.type=="function"?t.type.displayName||t.type.name:""))),ht=r,vt(n)}});Ze("__e",function(e,t,n,r){vt(),ht=void 0,e(t,n,r)});Ze("diffed",function(e,t){vt(),ht=void 0;var n;if(typeof t.type=="string"&&(n=t.__e)){var r=t.__np,o=t.props,s=n.U;if(s)for(var a in s){var c=s[a];c===void 0||r&&a in r||(c.d(),s[a]=void 0)}if(r){s||(s={},n.U=s);for(var l in r){var d=s[l],u=r[l];d===void 0?(d=gs(n,l,u,o),s[l]=d):d.o(u,o)}}}e(t)});function gs(e,t,n,r){var o=t in e&&e.ownerSVGElement===void 0,s=C(n);return{o:function(a,c){s.value=a,r=c},d:W(function(){this.N=Zr;var a=s.value.value;r[t]!==a&&(r[t]=a,o?e[t]=a:a!=null&&(a!==!1||t[4]==="-")?e.setAttribute(t,a):e.removeAttribute(t))})}}Ze("unmount",function(e,t){if(typeof t.type=="string"){var n=t.__e;if(n){var r=n.U;if(r){n.U=void 0;for(var o in r){var s=r[o];s&&s.d()}}}var a=t.__np;if(a){var c=t.props;for(var l in a)c[l]=a[l]}t.__np=void 0}else{var d=t.__c;if(d){d.__$f|=8;var u=d.__$u;u&&(d.__$u=void 0,u.d())}}e(t)});Ze("__h",function(e,t,n,r){r<3&&(t.__$f|=2),e(t,n,r)});Je.prototype.shouldComponentUpdate=function(e,t){if(this.__R)return!0;var n=this.__$u,r=n&&n.s!==void 0;for(var o in t)return!0;if(this.__f||typeof this.u=="boolean"&&this.u===!0){var s=2&this.__$f;if(!(r||s||4&this.__$f)||1&this.__$f)return!0}else if(!(r||4&this.__$f)||3&this.__$f)return!0;for(var a in e)if(a!=="__source"&&e[a]!==this.props[a])return!0;for(var c in this.props)if(!(c in e))return!0;return!1};function E(e,t){return H(function(){return C(e,t)},[])}var vs=typeof requestAnimationFrame>"u"?setTimeout:function(e){var t=function(){clearTimeout(n),cancelAnimationFrame(r),e()},n=setTimeout(t,35),r=requestAnimationFrame(t)},hs=function(e){queueMicrotask(function(){queueMicrotask(e)})};function ys(){Qt(function(){for(var e;e=Qr.shift();)$n.call(e)})}function bs(){Qr.push(this)===1&&(R.requestAnimationFrame||vs)(ys)}function Ss(){Qt(function(){for(var e;e=Jr.shift();)$n.call(e)})}function Zr(){Jr.push(this)===1&&(R.requestAnimationFrame||hs)(Ss)}function yt(e,t){var n=V(e);n.current=e;var r=ht;k(function(){return W(function(){if(this.N=bs,!(r&&8&r.__$f))return n.current()},t)},[])}var K=e=>atob(e),I=e=>btoa(e);function Q(e){return Array.from(new TextEncoder().encode(e),t=>String.fromCharCode(t)).join("")}function _s(e){return Uint8Array.from(e,t=>t.charCodeAt(0))}var Yr=e=>e.replace(/([\xc2-\xf4]|[\xe0-\xf4][\x80-\xbf]|[\xf0-\xf4][\x80-\xbf]{2})$/,"");function se(e){try{return new TextDecoder("utf-8",{fatal:!0,ignoreBOM:!0}).decode(_s(e))}catch{return}}function eo(e){let t=e.includes(`\r
`)?`\r
`:`
`,n=e.replaceAll(`\r
`,`
`);return!n.includes("\r")&&n.replaceAll(`
`,t)===e?{text:n,lineEnd:t}:void 0}var bt=e=>e.toString(16).padStart(2,"0"),to=/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;function P(e){let t=se(e);return t===void 0?e.replace(/[^ -~]/g,n=>`\\x${bt(n.charCodeAt(0))}`):t.replace(to,n=>{let r=n.codePointAt(0)??0;return r<128?`\\x${bt(r)}`:`\\u{${r.toString(16)}}`})}var J=e=>P(Q(e));function te(e){let t=e.replace(/\xff+$/,"");return t===""?"\0":t.slice(0,-1)+String.fromCharCode(t.charCodeAt(t.length-1)+1)}function no(e){let t=[];for(let n=0;n<e.length;n+=16){let r=e.slice(n,n+16),o=Array.from(r,a=>bt(a.charCodeAt(0))).join(" "),s=r.replace(/[^ -~]/g,".");t.push(`${n.toString(16).padStart(6,"0")}  ${o.padEnd(47)}  ${s}`)}return t.join(`
`)}function ro(e){return e.replace(/[^A-Za-z0-9/_.~-]/g,t=>`%${bt(t.charCodeAt(0))}`)}function oo(e){let t=(n,r,o)=>r===void 0?Q(o):String.fromCharCode(parseInt(r,16));return e.replace(/%([0-9a-f]{2})|([^%]+|%)/gi,t)}function ae(e){let t=se(e);return t!==void 0&&/^[\w/.:@%+=,-]+$/.test(t)?t:t!==void 0&&t.search(to)<0?`'${t.replace(/'/g,"'\\''")}'`:`$'${e.replace(/[^ -~]|['\\]/g,r=>/[ -~]/.test(r)?`\\${r}`:`\\x${bt(r.charCodeAt(0))}`)}'`}var Se=class extends Error{constructor(n,r){super(r);this.status=n}status};function U(e){return e instanceof DOMException&&e.name==="TimeoutError"?"The member did not respond in time.":e instanceof Error?e.message:String(e)}var _e=C(!1),xe=C(0),so=8e3,Ps=/user name is empty|invalid auth token|revision of auth store is old/;async function Rs(e,t){let n=await e.text(),r=n.trim();try{r=JSON.parse(n).message??r}catch{}return t===xe.peek()&&(e.status===401||Ps.test(r))&&(_e.value=!0),new Se(e.status,r.replace(/^etcdserver: /,""))}async function ao(e,t){let n=xe.peek(),r=await fetch(`api/${e}`,{credentials:"same-origin",...t});if(!r.ok)throw await Rs(r,n);return r}async function ke(e){return await(await ao(e,{signal:AbortSignal.timeout(so)})).json()}async function x(e,t,n=so){let r={method:"POST",body:JSON.stringify(t),signal:AbortSignal.timeout(n)};return await(await ao(e,r)).json()}function St({base64:e,length:t}){let n=K(e);return{bytes:n.length<t?Yr(n):n,length:t}}function Ye(e){return{key:K(e.key??""),value:K(e.value??""),createRevision:Number(e.create_revision??0),modRevision:Number(e.mod_revision??0),version:Number(e.version??0),lease:e.lease?BigInt(e.lease).toString(16):""}}function co(e){return{serializable:!0,key:I(e.key),range_end:e.end===void 0?void 0:I(e.end),limit:e.limit,revision:e.revision,keys_only:e.keysOnly,count_only:e.countOnly}}function lo(e,t){return{revision:Number(t??0),pairs:(e.kvs??[]).map(Ye),count:Number(e.count??0),more:e.more??!1}}async function Bn(e){let t=await x("v3/kv/range",co(e));return lo(t,t.header?.revision)}async function Xt(e){return(await Bn({key:e})).pairs[0]}var io=100;async function Zt(e){let t=[];for(let n=0;n<e.length;n+=io){let r=e.slice(n,n+io).map(s=>({request_range:co(s)})),o=await x("v3/kv/txn",{success:r});for(let s of o.responses??[])t.push(lo(s.response_range??{},o.header?.revision))}return t}var qe=C(0);async function jn({key:e,value:t,seen:n,keepsLease:r}){let o=I(e),s={key:o,value:I(t??""),ignore_lease:r},a=t===void 0?{request_delete_range:{key:o}}:{request_put:s},c=[{key:o,target:"MOD",result:"EQUAL",mod_revision:String(n)}],{succeeded:l=!1}=await x("v3/kv/txn",{compare:c,success:[a]});return qe.value+=1,l}var Fn=2e3,A=C(void 0),fe=C(0),F=C(!1),L=(e,t)=>e.report?.metrics[t],Te=Y(()=>A.value?.members.find(e=>e.id===A.value?.member_id)),$=Y(()=>A.value?.user),Yt=Y(()=>{let e=A.value?.members??[];return Math.max(0,...e.map(t=>L(t,"etcd_debugging_mvcc_current_revision")??0))});async function qn(){let e=xe.peek();try{let t=await ke("cluster");if(e!==xe.peek())return;A.value=t,fe.value=0,_e.value=!1}catch(t){fe.value=t instanceof Se&&t.status===401?0:fe.value+1}}async function uo(){for(;;)document.hidden||await qn(),await new Promise(e=>setTimeout(e,Fn))}var mo=["B","KiB","MiB","GiB","TiB"];function M(e){let t=0,n=e;for(;n>=1024&&t<mo.length-1;)n/=1024,t+=1;return`${t===0||n>=100?Math.round(n):n.toFixed(1)} ${mo[t]}`}function b(e){return Math.round(e).toLocaleString("en-US")}function po(e){return e>=10||e===0?b(e):e<.1?e.toFixed(2):e.toFixed(1)}var et=e=>`${po(e)}/s`,fo=new Intl.NumberFormat("en-US",{notation:"compact"}).format;function en(e){return e<.05?"< 0.1 ms":`${po(e)} ms`}function G(e){let t=[[86400,"days"],[3600,"h"],[60,"min"]];for(let[n,r]of t)if(e>=2*n)return`${Math.floor(e/n)} ${r}`;return`${Math.max(0,Math.floor(e))} s`}var Cs=new Intl.DateTimeFormat("en-US",{timeZoneName:"short"});function He(e){let t=new Date(e),n=new Date(e-t.getTimezoneOffset()*6e4).toISOString(),r=Cs.formatToParts(t).find(o=>o.type==="timeZoneName")?.value;return`${n.slice(0,10)} ${n.slice(11,19)} ${r}`}function N(e,t){return`${b(e)} ${t}${e===1?"":"s"}`}var Ae=[{id:"etcd",name:"etcd",view:"keys",entries:"etcd_debugging_mvcc_keys_total",noun:"key"},{id:"redis",name:"Redis",view:"redis",entries:"quorate_redis_keys",noun:"key"},{id:"zookeeper",name:"ZooKeeper",view:"zookeeper",entries:"quorate_zookeeper_nodes",noun:"znode"},{id:"dynamodb",name:"DynamoDB",view:"dynamodb",entries:"quorate_dynamodb_items",noun:"item"}],_t=(e,t)=>L(e,t.entries)!==void 0;function Ke(e,t){let n=o=>+(o.id===e?.member_id);return(e?.members.filter(o=>_t(o,t))??[]).sort((o,s)=>n(s)-n(o))}function go(e,t){let n=Ke(e,t),[r]=n;if(r===void 0)return[];let o=c=>L(r,`quorate_${t.id}_${c}`)??0,s=c=>b(n.reduce((l,d)=>l+(L(d,`quorate_${t.id}_${c}`)??0),0)),a=(c,l=0)=>l>0?`${M(c)} of ${M(l)}`:M(c);switch(t.id){case"redis":return[["Keys",b(o("keys"))],["Memory",a(o("keys_bytes"),r.report?.redis_bytes_max)],["Connections",s("connections")],["Expired",b(o("expired_total"))],["Evicted",b(o("evicted_total"))]];case"zookeeper":return[["Znodes",b(o("nodes"))],["Ephemeral",b(o("ephemeral_nodes"))],["Size",M(o("used_bytes"))],["Sessions",b(o("sessions"))],["Watches",s("watches")]];case"dynamodb":return[["Tables",b(o("tables"))],["Items",b(o("items"))],["Memory",a(o("memory_bytes"),o("memory_max_bytes"))]];default:return[["Keys",b(L(r,t.entries)??0)],["Revision",b(L(r,"etcd_debugging_mvcc_current_revision")??0)],["Watchers",b(n.reduce((c,l)=>c+(L(l,"etcd_debugging_mvcc_watcher_total")??0),0))]]}}var Pt=C(!1),ws=3,xs=1500;async function ks(e){try{return await fetch(`${e}/health`,{mode:"no-cors",signal:AbortSignal.timeout(xs)}),!0}catch{return!1}}async function Ts(){let e=A.value,t=e?.members.filter(n=>n.id!==e.member_id)??[];for(let n of t.flatMap(r=>r.client_urls))if(fe.value>0&&await ks(n)){location.assign(`${n}/console/${location.hash}`);return}}function vo(){W(()=>{fe.value>=ws&&!F.value&&!Pt.peek()&&(Pt.value=!0,Ts().finally(()=>{Pt.value=!1}))})}var Hn=C(location.hash);addEventListener("hashchange",()=>{Hn.value=location.hash});var ho=Y(()=>/^#\/([^/]*)\/?(.*)$/s.exec(Hn.value)),tt=Y(()=>ho.value?.[1]??""),Ee=Y(()=>oo(ho.value?.[2]??"")),ge=Y(()=>se(Ee.value)??""),ce=(e,t)=>`#/${e}/${ro(t)}`,Le=(e,t)=>ce(e,Q(t));function tn(e){history.replaceState(null,"",e),Hn.value=location.hash}var Ms=1e3,As=14*86400,ne=e=>e.name||e.id;function Un(e,t){let n=e.members.map(o=>L(o,"etcd_server_proposals_committed_total")??0),r=L(t,"etcd_server_proposals_applied_total");return r===void 0?void 0:Math.max(0,Math.max(...n)-r)}function Gn(e){let n=Object.entries(e.report?.metrics??{}).filter(([r])=>r.startsWith("quorate_certificate_seconds_left"));return n.length===0?void 0:Math.min(...n.map(([,r])=>r))}function yo(e){let n=Object.entries(e.report?.metrics??{}).filter(([r])=>r.startsWith("quorate_disk_free_bytes"));return n.length===0?void 0:Math.min(...n.map(([,r])=>r))}var Wn=e=>e.report===null&&e.error===null,bo=e=>e.members.some(t=>L(t,"etcd_server_has_leader")===1);function nn(e){let t=e.members.find(r=>L(r,"etcd_server_is_leader")===1),n=e.members.filter(r=>Wn(r)&&!r.is_learner);return t??(bo(e)&&n.length===1?n[0]:void 0)}var zn=e=>e.length<2?e.join(""):`${e.slice(0,-1).join(", ")} and ${e.at(-1)}`,Rt=e=>zn(e.map(ne));function So(e){let t=(e.peer_urls[0]??"http://:2380").replace(/^(https?):\/\/.*:/,"$1://NEW:");return`quoratectl member replace ${e.id} --peer-urls=${t}`}var Es=e=>({text:"If its machine or disk is lost, replace it with a new one:",command:So(e)});function Ls(e,t){let n=e.members;if(bo(e))return;let r=n.filter(c=>!c.is_learner),o=r.filter(c=>c.error===null).length;if(2*o>r.length){let c=_o(e);return c||{level:"bad",sentence:"The members are electing a leader; writes wait until then.",steps:[{text:"If this lasts longer than a few seconds, check the network between the members:",command:"quoratectl endpoint status --cluster"}]}}let s=`The majority is lost: ${o} of ${N(r.length,"member")} ${o===1?"responds":"respond"}, so nothing can be written.`,a=`Start Quorate again on ${Rt(t)}:`;return{level:"bad",sentence:s,steps:[{text:a,command:"systemctl start quorate"}]}}function _o(e){let t=e.members.filter(r=>r.report?.is_disk_full);return t.length===0?void 0:{level:"bad",sentence:t.length===1?`The disk of ${Rt(t)} is full, so it refuses writes.`:`The disks of ${Rt(t)} are full, so they refuse writes.`,steps:[{text:"Free some space there:",command:"df -h"}]}}var Kn={text:"Then disarm the alarm:",command:"quoratectl alarm disarm"};function Os(e){let t=e.alarms.find(o=>o.alarm==="CORRUPT"),n=e.members.find(o=>o.id===t?.member_id);if(n){let o=[{text:"Replace that member:",command:So(n)},Kn];return{level:"bad",sentence:`The data of ${ne(n)} differ from those of the other members; writes are refused.`,steps:o}}return t?{level:"bad",sentence:"The member with corrupt data is gone, but its alarm still blocks writes.",steps:[{...Kn,text:"Disarm the alarm:"}]}:e.alarms.length===0?void 0:{level:"bad",sentence:"The storage quota is used up; writes are refused.",steps:[{text:"Delete keys that are not needed, then compact the history:",command:"quoratectl compaction REVISION"},{text:"Free the space on all members:",command:"quoratectl defrag --cluster"},Kn]}}function Ns(e){for(let t of e.members){let[n,r]=[L(t,"etcd_mvcc_db_total_size_in_bytes")??0,L(t,"etcd_server_quota_backend_bytes")??0];if(r>0&&n>.9*r)return{level:"warning",sentence:`${ne(t)} uses ${M(n)} of its quota of ${M(r)}.`,steps:[{text:"Delete keys and compact the history:",command:"quoratectl compaction REVISION"}]};let o=Gn(t);if(o!==void 0&&o<As){let a=o>0?`expires in ${G(o)}`:"has expired",c="Replace the file; members load it by themselves. Check it with:",l="openssl x509 -noout -dates -in CERTIFICATE",d=`A certificate of ${ne(t)} ${a}.`;return{level:o>0?"warning":"bad",sentence:d,steps:[{text:c,command:l}]}}let s=Un(e,t)??0;if(s>Ms)return{level:"warning",sentence:`${ne(t)} is ${N(s,"log entry").replace("entrys","entries")} behind.`,steps:[{text:"Its disk or processor may be too slow. Watch it:",command:"quoratectl top"}]}}}function Ds(e,t){let[n]=t;if(n===void 0)return;if(n.name==="")return{level:"warning",sentence:`A member that was added has not been started: ${n.peer_urls.join(", ")||n.id}.`,steps:[{text:"Start Quorate there with these two settings; the second lists all members:",command:"ETCD_INITIAL_CLUSTER_STATE=existing ETCD_INITIAL_CLUSTER=NAME=PEER_URL,\u2026"}]};let r=Po(e),o=r===0?"the next failure stops writes":`${N(r,"more member")} may fail`,s=`${Rt(t)} ${t.length===1?"does":"do"} not respond; ${o}.`,a={text:`Start Quorate again on ${Rt(t)}:`,command:"systemctl start quorate"};return{level:"warning",sentence:s,steps:[a,Es(n)]}}function Po(e){let t=nn(e),n=e.members.filter(s=>!s.is_learner),r=n.filter(s=>s.error===null).length,o=Math.max(0,r-Math.floor(n.length/2)-1);return(t&&L(t,"quorate_failures_tolerated"))??o}function Ro(e){let t=e.members.filter(a=>a.error!==null),n=Ls(e,t)??_o(e)??Os(e)??Ds(e,t)??Ns(e);if(n)return n;let[r,o]=[e.members.length,Po(e)];if(r===1)return{level:"good",sentence:"All is well. The only member responds. To tolerate a failure, add two members.",steps:[]};let s=o===0?"no member may fail":`${o===1?"one":b(o)} may fail`;return{level:"good",sentence:`All is well: ${r} of ${r} members respond, and ${s}.`,steps:[]}}function Co({voters:e}){if(e===null)return;let t=o=>e.filter(s=>s.responds===o).map(s=>s.name||"a new member"),n=t(!0);if(2*n.length>e.length)return"The members are electing a leader. You can log in as soon as they have one.";let r=`only ${zn(n)} ${n.length===1?"responds":"respond"}`;return`The majority is lost: of ${N(e.length,"member")}, ${r}. A login needs a majority, so start ${zn(t(!1))} again.`}var nt=100,Is=200,rn=class{constructor(t){this.source=t}source;page=C({rows:[],offset:0,isLoading:!0,hasPrevious:!1,hasNext:!1,error:void 0});starts=[{cursor:void 0,skipped:0,offset:0}];following;generation=0;stop(){this.generation+=1}async next(){this.following&&(this.starts.push(this.following),await this.load())}async previous(){this.starts.length>1&&(this.starts.pop(),await this.load())}async load(){let t=++this.generation,{cursor:n,skipped:r,offset:o}=this.starts.at(-1),s={rows:[],offset:o,hasPrevious:this.starts.length>1,hasNext:!1};this.following=void 0,this.page.value={...this.page.peek(),isLoading:!0,hasNext:!1};for(let a=1;;a+=1){let c=await this.source(n).catch(p=>({error:p}));if(t!==this.generation)return;if("error"in c){this.page.value={...s,isLoading:!1,error:c.error};return}let l=r+nt-s.rows.length;s.rows=s.rows.concat(c.rows.slice(r,l));let d=l<c.rows.length,u=d||c.next!==void 0;[n,r]=d?[n,l]:[c.next,0];let f=u&&s.rows.length<nt&&a<Is;if(!f&&u&&(this.following={cursor:n,skipped:r,offset:o+s.rows.length}),this.page.value={...s,isLoading:f,hasNext:this.following!==void 0,error:void 0},!f)return}}};function on(e,t){return async({index:n,inner:r}={index:0,inner:void 0})=>{if(n>=e.length)return{rows:[],next:void 0};let{rows:o,next:s}=await t(e[n],r);return s!==void 0?{rows:o,next:{index:n,inner:s}}:{rows:o,next:n+1<e.length?{index:n+1,inner:void 0}:void 0}}}function sn(e,t){return async(n=0)=>{let[r,o]=[await e(),n+nt];return{rows:await Promise.all(r.slice(n,o).map(t)),next:o<r.length?o:void 0}}}var rt=C(0);function le(e,t){let n=H(()=>C({}),t);return k(()=>{e().then(r=>n.value={value:r},r=>n.value={error:r})},[n,rt.value]),n.value}function re(e,t){let n=H(()=>new rn(e),t);return k(()=>(n.load(),()=>n.stop()),[n,rt.value]),n}var Vs=Symbol.for("pv"),$s=0;function i(e,t,n,r,o,s){t||(t={});var a,c,l=t;if("ref"in l&&typeof e!="function")for(c in l={},t)c=="ref"?a=t[c]:l[c]=t[c];var d={type:e,props:l,key:n,ref:a,__k:null,__:null,__b:0,__e:null,__c:null,constructor:Vs,__v:--$s,__i:-1,__u:0};return(o||s)&&(d.__source=o,d.__self=s),R.vnode&&R.vnode(d),d}function B({text:e}){let[t,n]=O(!1),r=async()=>{await navigator.clipboard.writeText(e),n(!0),setTimeout(()=>n(!1),1500)};return i("span",{class:"command",children:[i("code",{children:e.split(/(?<= )/).map((o,s)=>i("span",{children:o},s))}),navigator.clipboard&&i("button",{type:"button",class:"quiet",onClick:r,"aria-label":`Copy the command ${e}`,children:t?"Copied":"Copy"})]})}function Pe({id:e,title:t,command:n,side:r,children:o}){return i("section",{class:"panel",id:e,"aria-labelledby":`${e}-title`,children:[i("header",{children:[i("h2",{id:`${e}-title`,children:t}),r]}),o,n&&i("p",{class:"same",children:i(B,{text:n})})]})}function ot({title:e,children:t}){return i("header",{class:"title",children:[i("h1",{children:e}),t]})}function oe({facts:e,class:t=""}){return i("dl",{class:`facts ${t}`,children:e.map(([n,r])=>i("div",{children:[i("dt",{children:n}),i("dd",{children:r})]},n))})}function Oe({error:e}){return e===void 0?null:i("p",{class:"problem",role:"alert",children:U(e)})}function it({of:e,hint:t,children:n}){let r=V(null);return k(()=>{e!==void 0&&matchMedia("(max-width: 1099px)").matches&&r.current?.scrollIntoView()},[e]),i("div",{class:"panel detail",ref:r,children:n||i("p",{class:"empty",children:t})})}var Bs={redis:"redis://127.0.0.1:6379",zookeeper:"zookeeper://127.0.0.1:2181",dynamodb:"http://127.0.0.1:8000"};function Qn(){return i("button",{type:"button",onClick:()=>rt.value+=1,children:"Refresh"})}function wo({api:e,children:t}){let n=Te.value,r=n!==void 0&&_t(n,e);return i(_,{children:[i(ot,{title:e.name,children:[i(oe,{facts:go(A.value,e),class:"figures"}),r&&e.id!=="etcd"&&i(Qn,{})]}),r?t:n&&i(js,{api:e})]})}function js({api:e}){let t=Ke(A.value,e).filter(n=>n.client_urls[0]);return i("section",{class:"panel empty",children:[i("h2",{children:["This member does not serve ",e.name]}),i("p",{children:["To enable it, start the member with"," ",i(B,{text:`--quorate-${e.id}-urls=${Bs[e.id]}`})]}),t.length>0&&i("p",{children:["Or continue on a member that does:"," ",t.map(n=>i("a",{class:"other",href:`${n.client_urls[0]}/console/${location.hash}`,children:ne(n)},n.id))]})]})}var Ne=C(void 0),Fs=50,qs=20;async function Hs(e){let t=e.slice(0,Fs).flatMap(o=>o.queue.slice(0,qs)),n=await Zt(t.map(({key:o})=>({key:K(o)}))),r=new Map(n.flatMap(o=>o.pairs).map(({key:o,value:s})=>[o,s]));return e.map(({name:o,queue:s})=>({name:K(o),queue:s.map(a=>{let c=K(a.key);return{key:c,leaseId:a.lease_id,value:r.get(c)??""}})}))}async function Ks(){let e=await ke("leases"),t=performance.now(),n=await Hs(e.locks);return{leaseCount:e.lease_count,leases:e.leases.map(r=>({id:r.id,ttlSeconds:r.ttl_seconds,endsAt:t+r.remaining_ms,keys:r.keys.map(K),keyCount:r.key_count})),locks:n,isComplete:e.is_complete}}function xo(){let[e,t]=[!1,!1],n=W(()=>{A.value===void 0||e||(e=!0,Ks().then(r=>Ne.value=t?Ne.peek():r).catch(()=>{}).finally(()=>{e=!1}))});return()=>{n(),t=!0,Ne.value=void 0}}var Ct=class{diff(t,n,r={}){let o;typeof r=="function"?(o=r,r={}):"callback"in r&&(o=r.callback);let s=this.castInput(t,r),a=this.castInput(n,r),c=this.removeEmpty(this.tokenize(s,r)),l=this.removeEmpty(this.tokenize(a,r));return this.diffWithOptionsObj(c,l,r,o)}diffWithOptionsObj(t,n,r,o){var s;let a=h=>{if(h=this.postProcess(h,r),o){setTimeout(function(){o(h)},0);return}else return h},c=n.length,l=t.length,d=1,u=c+l;r.maxEditLength!=null&&(u=Math.min(u,r.maxEditLength));let f=(s=r.timeout)!==null&&s!==void 0?s:1/0,p=Date.now()+f,m=[{oldPos:-1,lastComponent:void 0}],v=this.extractCommon(m[0],n,t,0,r);if(m[0].oldPos+1>=l&&v+1>=c)return a(this.buildValues(m[0].lastComponent,n,t));let y=-1/0,g=1/0,S=()=>{for(let h=Math.max(y,-d);h<=Math.min(g,d);h+=2){let w,T=m[h-1],he=m[h+1];T&&(m[h-1]=void 0);let Qe=!1;if(he){let pe=he.oldPos-h;Qe=he&&0<=pe&&pe<c}let lt=T&&T.oldPos+1<l;if(!Qe&&!lt){m[h]=void 0;continue}if(!lt||Qe&&T.oldPos<he.oldPos?w=this.addToPath(he,!0,!1,0,r):w=this.addToPath(T,!1,!0,1,r),v=this.extractCommon(w,n,t,h,r),w.oldPos+1>=l&&v+1>=c)return a(this.buildValues(w.lastComponent,n,t))||!0;m[h]=w,w.oldPos+1>=l&&(g=Math.min(g,h-1)),v+1>=c&&(y=Math.max(y,h+1))}d++};if(o)(function h(){setTimeout(function(){if(d>u||Date.now()>p)return o(void 0);S()||h()},0)})();else for(;d<=u&&Date.now()<=p;){let h=S();if(h)return h}}addToPath(t,n,r,o,s){let a=t.lastComponent;return a&&!s.oneChangePerToken&&a.added===n&&a.removed===r?{oldPos:t.oldPos+o,lastComponent:{count:a.count+1,added:n,removed:r,previousComponent:a.previousComponent}}:{oldPos:t.oldPos+o,lastComponent:{count:1,added:n,removed:r,previousComponent:a}}}extractCommon(t,n,r,o,s){let a=n.length,c=r.length,l=t.oldPos,d=l-o,u=0;for(;d+1<a&&l+1<c&&this.equals(r[l+1],n[d+1],s);)d++,l++,u++,s.oneChangePerToken&&(t.lastComponent={count:1,previousComponent:t.lastComponent,added:!1,removed:!1});return u&&!s.oneChangePerToken&&(t.lastComponent={count:u,previousComponent:t.lastComponent,added:!1,removed:!1}),t.oldPos=l,d}equals(t,n,r){return r.comparator?r.comparator(t,n):t===n||!!r.ignoreCase&&t.toLowerCase()===n.toLowerCase()}removeEmpty(t){let n=[];for(let r=0;r<t.length;r++)t[r]&&n.push(t[r]);return n}castInput(t,n){return t}tokenize(t,n){return Array.from(t)}join(t){return t.join("")}postProcess(t,n){return t}get useLongestToken(){return!1}buildValues(t,n,r){let o=[],s;for(;t;)o.push(t),s=t.previousComponent,delete t.previousComponent,t=s;o.reverse();let a=o.length,c=0,l=0,d=0;for(;c<a;c++){let u=o[c];if(u.removed)u.value=this.join(r.slice(d,d+u.count)),d+=u.count;else{if(!u.added&&this.useLongestToken){let f=n.slice(l,l+u.count);f=f.map(function(p,m){let v=r[d+m];return v.length>p.length?v:p}),u.value=this.join(f)}else u.value=this.join(n.slice(l,l+u.count));l+=u.count,u.added||(d+=u.count)}}return o}};var Jn=class extends Ct{constructor(){super(...arguments),this.tokenize=zs}equals(t,n,r){return r.ignoreWhitespace?((!r.newlineIsToken||!t.includes(`
`))&&(t=t.trim()),(!r.newlineIsToken||!n.includes(`
`))&&(n=n.trim())):r.ignoreNewlineAtEof&&!r.newlineIsToken&&(t.endsWith(`
`)&&(t=t.slice(0,-1)),n.endsWith(`
`)&&(n=n.slice(0,-1))),super.equals(t,n,r)}},ko=new Jn;function Xn(e,t,n){return ko.diff(e,t,n)}function zs(e,t){t.stripTrailingCr&&(e=e.replace(/\r\n/g,`
`));let n=[],r=e.split(/(\n|\r\n)/);r[r.length-1]||r.pop();for(let o=0;o<r.length;o++){let s=r[o];o%2&&!t.newlineIsToken?n[n.length-1]+=s:n.push(s)}return n}var wt=String.raw`"(?:[^"\\]|\\.)*"`,Mo=String.raw`-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?`,To=String.raw`(?<literal>(?<=[:=-] ?)(?:${Mo}|true|false|null)(?=\s*$))`,Us={JSON:new RegExp(`(?<name>${wt}(?=:))|(?<string>${wt})|(?<literal>${Mo}|true|false|null)`,"g"),YAML:new RegExp(String.raw`(?<comment>(?<=^|\s)#.*)|(?<name>(?:${wt}|[\w/][\w./ -]*)(?=:(?:\s|$)))|(?<string>${wt}|(?<=\s)'[^']*')|${To}`,"g"),XML:/(?<comment><!--.*?-->)|(?<name><[/?]?[\w:.-]+|[/?]?>)|(?<string>(?<==)"[^"]*")/g,properties:new RegExp(String.raw`(?<comment>^\s*[#;].*)|(?<name>^\s*[\w.-]+(?=\s*=)|^\[.+\])|(?<string>${wt})|${To}`,"g")};function Ao(e){let n=e.slice(0,2e3).split(`
`).find(r=>!/^\s*([#;]|$)/.test(r))?.trimEnd()??"";return/^\s*<[?!a-z]/i.test(n)?"XML":/^(---$|(- )?[\w./-]+:( |$))/.test(n)?"YAML":/^(\[[\w. -]+\]$|[\w.-]+ ?=[^=])/.test(n)?"properties":void 0}function Eo(e,t){let n=[],r="";for(let o of e.split(/(?<=\n)/)){let s=0;for(let a of o.length>2e3?[]:o.matchAll(Us[t])){let c=Object.entries(a.groups??{}).find(([,l])=>l!==void 0)?.[0];n.push({text:r+o.slice(s,a.index),kind:void 0},{text:a[0],kind:c}),[r,s]=["",a.index+a[0].length]}r+=o.slice(s)}return[...n,{text:r,kind:void 0}].filter(o=>o.text!=="")}var Lo=`# Generated by kubernetes-schema.mjs from k8s.io/api v0.37.4. Do not edit.
meta.v1.APIGroup 1name:string 2versions[GroupVersionForDiscovery 3preferredVersion?GroupVersionForDiscovery
  4serverAddressByClientCIDRs[ServerAddressByClientCIDR
meta.v1.APIGroupList 1groups[APIGroup
meta.v1.APIResource 1name:string 6singularName:string 2namespaced:bool 8group?string 9version?string
  3kind:string 4verbs:Verbs 5shortNames[string 7categories[string 10storageVersionHash?string
meta.v1.APIResourceList 1groupVersion:string 2resources[APIResource
meta.v1.APIVersions 1versions[string 2serverAddressByClientCIDRs[ServerAddressByClientCIDR
meta.v1.ApplyOptions 1dryRun[string 2force:bool 3fieldManager:string
meta.v1.Condition 1type:string 2status:string 3observedGeneration?int64 4lastTransitionTime:Time
  5reason:string 6message:string
meta.v1.CreateOptions 1dryRun[string 3fieldManager?string 4fieldValidation?string
meta.v1.DeleteOptions 1gracePeriodSeconds:int64 2preconditions:Preconditions 3orphanDependents:bool
  4propagationPolicy:string 5dryRun[string 6ignoreStoreReadErrorWithClusterBreakingPotential:bool
meta.v1.Duration 1duration:int64
meta.v1.FieldSelectorRequirement 1key:string 2operator:string 3values[string
meta.v1.FieldsV1 1-:bytes
meta.v1.GetOptions 1resourceVersion?string
meta.v1.GroupKind 1group:string 2kind:string
meta.v1.GroupResource 1group:string 2resource:string
meta.v1.GroupVersion 1group:string 2version:string
meta.v1.GroupVersionForDiscovery 1groupVersion:string 2version:string
meta.v1.GroupVersionKind 1group:string 2version:string 3kind:string
meta.v1.GroupVersionResource 1group:string 2version:string 3resource:string
meta.v1.LabelSelector 1matchLabels{string 2matchExpressions[LabelSelectorRequirement
meta.v1.LabelSelectorRequirement 1key:string 2operator:string 3values[string
meta.v1.List 1metadata?ListMeta 2items[pkg.runtime.RawExtension
meta.v1.ListMeta 1selfLink?string 2resourceVersion?string 3continue?string 4remainingItemCount:int64
  5shardInfo:ShardInfo
meta.v1.ListOptions 1labelSelector?string 2fieldSelector?string 3watch?bool 9allowWatchBookmarks?bool
  4resourceVersion?string 10resourceVersionMatch?string 5timeoutSeconds:int64 7limit?int64 8continue?string
  11sendInitialEvents:bool 15shardSelector?string
meta.v1.ManagedFieldsEntry 1manager?string 2operation?string 3apiVersion?string 4time:Time 6fieldsType?string
  7fieldsV1:FieldsV1 8subresource?string
meta.v1.MicroTime 1seconds:int64 2nanos:int32
meta.v1.ObjectMeta 1name?string 2generateName?string 3namespace?string 4selfLink?string 5uid?string
  6resourceVersion?string 7generation?int64 8creationTimestamp?Time 9deletionTimestamp:Time
  10deletionGracePeriodSeconds:int64 11labels{string 12annotations{string 13ownerReferences[OwnerReference
  14finalizers[string 17managedFields[ManagedFieldsEntry
meta.v1.OwnerReference 5apiVersion:string 1kind:string 3name:string 4uid:string 6controller:bool
  7blockOwnerDeletion:bool
meta.v1.PartialObjectMetadata 1metadata?ObjectMeta
meta.v1.PartialObjectMetadataList 1metadata?ListMeta 2items[PartialObjectMetadata
meta.v1.Patch
meta.v1.PatchOptions 1dryRun[string 2force:bool 3fieldManager?string 4fieldValidation?string
meta.v1.Preconditions 1uid:string 2resourceVersion:string
meta.v1.RootPaths 1paths[string
meta.v1.ServerAddressByClientCIDR 1clientCIDR:string 2serverAddress:string
meta.v1.ShardInfo 1selector:string
meta.v1.Status 1metadata?ListMeta 2status?string 3message?string 4reason?string 5details:StatusDetails
  6code?int32
meta.v1.StatusCause 1reason?string 2message?string 3field?string
meta.v1.StatusDetails 1name?string 2group?string 3kind?string 6uid?string 4causes[StatusCause
  5retryAfterSeconds?int32
meta.v1.TableOptions 1includeObject?string
meta.v1.Time 1seconds:int64 2nanos:int32
meta.v1.Timestamp 1seconds:int64 2nanos:int32
meta.v1.TypeMeta 1kind?string 2apiVersion?string
meta.v1.UpdateOptions 1dryRun[string 2fieldManager?string 3fieldValidation?string
meta.v1.Verbs 1items[string
meta.v1.WatchEvent 1type:string 2object:pkg.runtime.RawExtension
admissionregistration.v1.ApplyConfiguration 1expression?string
admissionregistration.v1.AuditAnnotation 1key:string 2valueExpression:string
admissionregistration.v1.ExpressionWarning 2fieldRef:string 3warning:string
admissionregistration.v1.JSONPatch 1expression?string
admissionregistration.v1.MatchCondition 1name:string 2expression:string
admissionregistration.v1.MatchResources 1namespaceSelector:meta.v1.LabelSelector
  2objectSelector:meta.v1.LabelSelector 3resourceRules[NamedRuleWithOperations
  4excludeResourceRules[NamedRuleWithOperations 7matchPolicy:string
admissionregistration.v1.MutatingAdmissionPolicy 1metadata?meta.v1.ObjectMeta
  2spec?MutatingAdmissionPolicySpec
admissionregistration.v1.MutatingAdmissionPolicyBinding 1metadata?meta.v1.ObjectMeta
  2spec?MutatingAdmissionPolicyBindingSpec
admissionregistration.v1.MutatingAdmissionPolicyBindingList 1metadata?meta.v1.ListMeta
  2items[MutatingAdmissionPolicyBinding
admissionregistration.v1.MutatingAdmissionPolicyBindingSpec 1policyName?string 2paramRef:ParamRef
  3matchResources:MatchResources
admissionregistration.v1.MutatingAdmissionPolicyList 1metadata?meta.v1.ListMeta 2items[MutatingAdmissionPolicy
admissionregistration.v1.MutatingAdmissionPolicySpec 1paramKind:ParamKind 2matchConstraints:MatchResources
  3variables[Variable 4mutations[Mutation 5failurePolicy:string 6matchConditions[MatchCondition
  7reinvocationPolicy?string
admissionregistration.v1.MutatingWebhook 1name:string 2clientConfig:WebhookClientConfig
  3rules[RuleWithOperations 4failurePolicy:string 9matchPolicy:string 5namespaceSelector:meta.v1.LabelSelector
  11objectSelector:meta.v1.LabelSelector 6sideEffects:string 7timeoutSeconds:int32
  8admissionReviewVersions[string 10reinvocationPolicy:string 12matchConditions[MatchCondition
admissionregistration.v1.MutatingWebhookConfiguration 1metadata?meta.v1.ObjectMeta 2webhooks[MutatingWebhook
admissionregistration.v1.MutatingWebhookConfigurationList 1metadata?meta.v1.ListMeta
  2items[MutatingWebhookConfiguration
admissionregistration.v1.Mutation 2patchType:string 3applyConfiguration:ApplyConfiguration
  4jsonPatch:JSONPatch
admissionregistration.v1.NamedRuleWithOperations 1resourceNames[string 2:RuleWithOperations
admissionregistration.v1.ParamKind 1apiVersion?string 2kind?string
admissionregistration.v1.ParamRef 1name?string 2namespace?string 3selector:meta.v1.LabelSelector
  4parameterNotFoundAction:string
admissionregistration.v1.Rule 1apiGroups[string 2apiVersions[string 3resources[string 4scope:string
admissionregistration.v1.RuleWithOperations 1operations[string 2:Rule
admissionregistration.v1.ServiceReference 1namespace:string 2name:string 3path:string 4port:int32
admissionregistration.v1.TypeChecking 1expressionWarnings[ExpressionWarning
admissionregistration.v1.ValidatingAdmissionPolicy 1metadata?meta.v1.ObjectMeta
  2spec?ValidatingAdmissionPolicySpec 3status?ValidatingAdmissionPolicyStatus
admissionregistration.v1.ValidatingAdmissionPolicyBinding 1metadata?meta.v1.ObjectMeta
  2spec?ValidatingAdmissionPolicyBindingSpec
admissionregistration.v1.ValidatingAdmissionPolicyBindingList 1metadata?meta.v1.ListMeta
  2items[ValidatingAdmissionPolicyBinding
admissionregistration.v1.ValidatingAdmissionPolicyBindingSpec 1policyName?string 2paramRef:ParamRef
  3matchResources:MatchResources 4validationActions[string
admissionregistration.v1.ValidatingAdmissionPolicyList 1metadata?meta.v1.ListMeta
  2items[ValidatingAdmissionPolicy
admissionregistration.v1.ValidatingAdmissionPolicySpec 1paramKind:ParamKind 2matchConstraints:MatchResources
  3validations[Validation 4failurePolicy:string 5auditAnnotations[AuditAnnotation
  6matchConditions[MatchCondition 7variables[Variable
admissionregistration.v1.ValidatingAdmissionPolicyStatus 1observedGeneration?int64 2typeChecking:TypeChecking
  3conditions[meta.v1.Condition
admissionregistration.v1.ValidatingWebhook 1name:string 2clientConfig:WebhookClientConfig
  3rules[RuleWithOperations 4failurePolicy:string 9matchPolicy:string 5namespaceSelector:meta.v1.LabelSelector
  10objectSelector:meta.v1.LabelSelector 6sideEffects:string 7timeoutSeconds:int32
  8admissionReviewVersions[string 11matchConditions[MatchCondition
admissionregistration.v1.ValidatingWebhookConfiguration 1metadata?meta.v1.ObjectMeta
  2webhooks[ValidatingWebhook
admissionregistration.v1.ValidatingWebhookConfigurationList 1metadata?meta.v1.ListMeta
  2items[ValidatingWebhookConfiguration
admissionregistration.v1.Validation 1expression:string 2message?string 3reason:string
  4messageExpression?string
admissionregistration.v1.Variable 1name:string 2expression:string
admissionregistration.v1.WebhookClientConfig 3url:string 1service:ServiceReference 2caBundle?bytes
apps.v1.ControllerRevision 1metadata?meta.v1.ObjectMeta 2data:pkg.runtime.RawExtension 3revision:int64
apps.v1.ControllerRevisionList 1metadata?meta.v1.ListMeta 2items[ControllerRevision
apps.v1.DaemonSet 1metadata?meta.v1.ObjectMeta 2spec?DaemonSetSpec 3status?DaemonSetStatus
apps.v1.DaemonSetCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time 4reason?string
  5message?string
apps.v1.DaemonSetList 1metadata?meta.v1.ListMeta 2items[DaemonSet
apps.v1.DaemonSetSpec 1selector:meta.v1.LabelSelector 2template:core.v1.PodTemplateSpec
  3updateStrategy?DaemonSetUpdateStrategy 4minReadySeconds?int32 6revisionHistoryLimit:int32
apps.v1.DaemonSetStatus 1currentNumberScheduled:int32 2numberMisscheduled:int32 3desiredNumberScheduled:int32
  4numberReady:int32 5observedGeneration?int64 6updatedNumberScheduled?int32 7numberAvailable?int32
  8numberUnavailable?int32 9collisionCount:int32 10conditions[DaemonSetCondition
apps.v1.DaemonSetUpdateStrategy 1type?string 2rollingUpdate:RollingUpdateDaemonSet
apps.v1.Deployment 1metadata?meta.v1.ObjectMeta 2spec?DeploymentSpec 3status?DeploymentStatus
apps.v1.DeploymentCondition 1type:string 2status:string 6lastUpdateTime?meta.v1.Time
  7lastTransitionTime?meta.v1.Time 4reason?string 5message?string
apps.v1.DeploymentList 1metadata?meta.v1.ListMeta 2items[Deployment
apps.v1.DeploymentSpec 1replicas:int32 2selector:meta.v1.LabelSelector 3template:core.v1.PodTemplateSpec
  4strategy?DeploymentStrategy 5minReadySeconds?int32 6revisionHistoryLimit:int32 7paused?bool
  9progressDeadlineSeconds:int32
apps.v1.DeploymentStatus 1observedGeneration?int64 2replicas?int32 3updatedReplicas?int32 7readyReplicas?int32
  4availableReplicas?int32 5unavailableReplicas?int32 9terminatingReplicas:int32 6conditions[DeploymentCondition
  8collisionCount:int32
apps.v1.DeploymentStrategy 1type?string 2rollingUpdate:RollingUpdateDeployment
apps.v1.ReplicaSet 1metadata?meta.v1.ObjectMeta 2spec?ReplicaSetSpec 3status?ReplicaSetStatus
apps.v1.ReplicaSetCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time 4reason?string
  5message?string
apps.v1.ReplicaSetList 1metadata?meta.v1.ListMeta 2items[ReplicaSet
apps.v1.ReplicaSetSpec 1replicas:int32 4minReadySeconds?int32 2selector:meta.v1.LabelSelector
  3template?core.v1.PodTemplateSpec
apps.v1.ReplicaSetStatus 1replicas:int32 2fullyLabeledReplicas?int32 4readyReplicas?int32
  5availableReplicas?int32 7terminatingReplicas:int32 3observedGeneration?int64 6conditions[ReplicaSetCondition
apps.v1.RollingUpdateDaemonSet 1maxUnavailable:util.intstr.IntOrString 2maxSurge:util.intstr.IntOrString
apps.v1.RollingUpdateDeployment 1maxUnavailable:util.intstr.IntOrString 2maxSurge:util.intstr.IntOrString
apps.v1.RollingUpdateStatefulSetStrategy 1partition:int32 2maxUnavailable:util.intstr.IntOrString
apps.v1.StatefulSet 1metadata?meta.v1.ObjectMeta 2spec?StatefulSetSpec 3status?StatefulSetStatus
apps.v1.StatefulSetCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time 4reason?string
  5message?string
apps.v1.StatefulSetList 1metadata?meta.v1.ListMeta 2items[StatefulSet
apps.v1.StatefulSetOrdinals 1start:int32
apps.v1.StatefulSetPersistentVolumeClaimRetentionPolicy 1whenDeleted?string 2whenScaled?string
apps.v1.StatefulSetSpec 1replicas:int32 2selector:meta.v1.LabelSelector 3template:core.v1.PodTemplateSpec
  4volumeClaimTemplates[core.v1.PersistentVolumeClaim 5serviceName:string 6podManagementPolicy?string
  7updateStrategy?StatefulSetUpdateStrategy 8revisionHistoryLimit:int32 9minReadySeconds?int32
  10persistentVolumeClaimRetentionPolicy:StatefulSetPersistentVolumeClaimRetentionPolicy
  11ordinals:StatefulSetOrdinals
apps.v1.StatefulSetStatus 1observedGeneration?int64 2replicas:int32 3readyReplicas?int32
  4currentReplicas?int32 5updatedReplicas?int32 6currentRevision?string 7updateRevision?string
  9collisionCount:int32 10conditions[StatefulSetCondition 11availableReplicas:int32
apps.v1.StatefulSetUpdateStrategy 1type?string 2rollingUpdate:RollingUpdateStatefulSetStrategy
autoscaling.v1.ContainerResourceMetricSource 1name:string 2targetAverageUtilization:int32
  3targetAverageValue:api.resource.Quantity 5container:string
autoscaling.v1.ContainerResourceMetricStatus 1name:string 2currentAverageUtilization:int32
  3currentAverageValue:api.resource.Quantity 4container:string
autoscaling.v1.CrossVersionObjectReference 1kind:string 2name:string 3apiVersion?string
autoscaling.v1.ExternalMetricSource 1metricName:string 2metricSelector:meta.v1.LabelSelector
  3targetValue:api.resource.Quantity 4targetAverageValue:api.resource.Quantity
autoscaling.v1.ExternalMetricStatus 1metricName:string 2metricSelector:meta.v1.LabelSelector
  3currentValue:api.resource.Quantity 4currentAverageValue:api.resource.Quantity
autoscaling.v1.HorizontalPodAutoscaler 1metadata?meta.v1.ObjectMeta 2spec?HorizontalPodAutoscalerSpec
  3status?HorizontalPodAutoscalerStatus
autoscaling.v1.HorizontalPodAutoscalerCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time
  4reason?string 5message?string 6observedGeneration:int64
autoscaling.v1.HorizontalPodAutoscalerList 1metadata?meta.v1.ListMeta 2items[HorizontalPodAutoscaler
autoscaling.v1.HorizontalPodAutoscalerSpec 1scaleTargetRef:CrossVersionObjectReference 2minReplicas:int32
  3maxReplicas:int32 4targetCPUUtilizationPercentage:int32
autoscaling.v1.HorizontalPodAutoscalerStatus 1observedGeneration:int64 2lastScaleTime:meta.v1.Time
  3currentReplicas:int32 4desiredReplicas:int32 5currentCPUUtilizationPercentage:int32
autoscaling.v1.MetricSpec 1type:string 2object:ObjectMetricSource 3pods:PodsMetricSource
  4resource:ResourceMetricSource 7containerResource:ContainerResourceMetricSource 5external:ExternalMetricSource
autoscaling.v1.MetricStatus 1type:string 2object:ObjectMetricStatus 3pods:PodsMetricStatus
  4resource:ResourceMetricStatus 7containerResource:ContainerResourceMetricStatus 5external:ExternalMetricStatus
autoscaling.v1.ObjectMetricSource 1target:CrossVersionObjectReference 2metricName:string
  3targetValue:api.resource.Quantity 4selector:meta.v1.LabelSelector 5averageValue:api.resource.Quantity
autoscaling.v1.ObjectMetricStatus 1target:CrossVersionObjectReference 2metricName:string
  3currentValue:api.resource.Quantity 4selector:meta.v1.LabelSelector 5averageValue:api.resource.Quantity
autoscaling.v1.PodsMetricSource 1metricName:string 2targetAverageValue:api.resource.Quantity
  3selector:meta.v1.LabelSelector
autoscaling.v1.PodsMetricStatus 1metricName:string 2currentAverageValue:api.resource.Quantity
  3selector:meta.v1.LabelSelector
autoscaling.v1.ResourceMetricSource 1name:string 2targetAverageUtilization:int32
  3targetAverageValue:api.resource.Quantity
autoscaling.v1.ResourceMetricStatus 1name:string 2currentAverageUtilization:int32
  3currentAverageValue:api.resource.Quantity
autoscaling.v1.Scale 1metadata?meta.v1.ObjectMeta 2spec?ScaleSpec 3status?ScaleStatus
autoscaling.v1.ScaleSpec 1replicas?int32
autoscaling.v1.ScaleStatus 1replicas:int32 2selector?string
autoscaling.v2.ContainerResourceMetricSource 1name:string 2target:MetricTarget 3container:string
autoscaling.v2.ContainerResourceMetricStatus 1name:string 2current:MetricValueStatus 3container:string
autoscaling.v2.CrossVersionObjectReference 1kind:string 2name:string 3apiVersion?string
autoscaling.v2.ExternalMetricSource 1metric:MetricIdentifier 2target:MetricTarget
autoscaling.v2.ExternalMetricStatus 1metric:MetricIdentifier 2current:MetricValueStatus
autoscaling.v2.HPAScalingPolicy 1type:string 2value:int32 3periodSeconds:int32
autoscaling.v2.HPAScalingRules 3stabilizationWindowSeconds:int32 1selectPolicy:string
  2policies[HPAScalingPolicy 4tolerance:api.resource.Quantity
autoscaling.v2.HorizontalPodAutoscaler 1metadata?meta.v1.ObjectMeta 2spec?HorizontalPodAutoscalerSpec
  3status?HorizontalPodAutoscalerStatus
autoscaling.v2.HorizontalPodAutoscalerBehavior 1scaleUp:HPAScalingRules 2scaleDown:HPAScalingRules
autoscaling.v2.HorizontalPodAutoscalerCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time
  4reason?string 5message?string 6observedGeneration:int64
autoscaling.v2.HorizontalPodAutoscalerList 1metadata?meta.v1.ListMeta 2items[HorizontalPodAutoscaler
autoscaling.v2.HorizontalPodAutoscalerSpec 1scaleTargetRef:CrossVersionObjectReference 2minReplicas:int32
  3maxReplicas:int32 4metrics[MetricSpec 5behavior:HorizontalPodAutoscalerBehavior
autoscaling.v2.HorizontalPodAutoscalerStatus 1observedGeneration:int64 2lastScaleTime:meta.v1.Time
  3currentReplicas?int32 4desiredReplicas:int32 5currentMetrics[MetricStatus
  6conditions[HorizontalPodAutoscalerCondition
autoscaling.v2.MetricIdentifier 1name:string 2selector:meta.v1.LabelSelector
autoscaling.v2.MetricSpec 1type:string 2object:ObjectMetricSource 3pods:PodsMetricSource
  4resource:ResourceMetricSource 7containerResource:ContainerResourceMetricSource 5external:ExternalMetricSource
autoscaling.v2.MetricStatus 1type:string 2object:ObjectMetricStatus 3pods:PodsMetricStatus
  4resource:ResourceMetricStatus 7containerResource:ContainerResourceMetricStatus 5external:ExternalMetricStatus
autoscaling.v2.MetricTarget 1type:string 2value:api.resource.Quantity 3averageValue:api.resource.Quantity
  4averageUtilization:int32
autoscaling.v2.MetricValueStatus 1value:api.resource.Quantity 2averageValue:api.resource.Quantity
  3averageUtilization:int32
autoscaling.v2.ObjectMetricSource 1describedObject:CrossVersionObjectReference 2target:MetricTarget
  3metric:MetricIdentifier
autoscaling.v2.ObjectMetricStatus 1metric:MetricIdentifier 2current:MetricValueStatus
  3describedObject:CrossVersionObjectReference
autoscaling.v2.PodsMetricSource 1metric:MetricIdentifier 2target:MetricTarget
autoscaling.v2.PodsMetricStatus 1metric:MetricIdentifier 2current:MetricValueStatus
autoscaling.v2.ResourceMetricSource 1name:string 2target:MetricTarget
autoscaling.v2.ResourceMetricStatus 1name:string 2current:MetricValueStatus
batch.v1.CronJob 1metadata?meta.v1.ObjectMeta 2spec?CronJobSpec 3status?CronJobStatus
batch.v1.CronJobList 1metadata?meta.v1.ListMeta 2items[CronJob
batch.v1.CronJobSpec 1schedule:string 8timeZone:string 2startingDeadlineSeconds:int64
  3concurrencyPolicy?string 4suspend:bool 5jobTemplate:JobTemplateSpec 6successfulJobsHistoryLimit:int32
  7failedJobsHistoryLimit:int32
batch.v1.CronJobStatus 1active[core.v1.ObjectReference 4lastScheduleTime:meta.v1.Time
  5lastSuccessfulTime:meta.v1.Time
batch.v1.Job 1metadata?meta.v1.ObjectMeta 2spec?JobSpec 3status?JobStatus
batch.v1.JobCondition 1type:string 2status:string 3lastProbeTime?meta.v1.Time 4lastTransitionTime?meta.v1.Time
  5reason?string 6message?string
batch.v1.JobList 1metadata?meta.v1.ListMeta 2items[Job
batch.v1.JobSchedulingConfiguration 1schedulingPolicy:scheduling.v1alpha3.WorkloadPodGroupSchedulingPolicy
  2schedulingConstraints:scheduling.v1alpha3.WorkloadPodGroupSchedulingConstraints
  3disruptionMode:scheduling.v1alpha3.WorkloadPodGroupDisruptionMode
  4resourceClaims[scheduling.v1alpha3.WorkloadPodGroupResourceClaim
batch.v1.JobSpec 1parallelism:int32 2completions:int32 3activeDeadlineSeconds:int64
  11podFailurePolicy:PodFailurePolicy 16successPolicy:SuccessPolicy 7backoffLimit:int32
  12backoffLimitPerIndex:int32 13maxFailedIndexes:int32 4selector:meta.v1.LabelSelector 5manualSelector:bool
  6template:core.v1.PodTemplateSpec 8ttlSecondsAfterFinished:int32 9completionMode:string 10suspend:bool
  14podReplacementPolicy:string 15managedBy:string 17scheduling:JobSchedulingConfiguration
batch.v1.JobStatus 1conditions[JobCondition 2startTime:meta.v1.Time 3completionTime:meta.v1.Time 4active?int32
  5succeeded?int32 6failed?int32 11terminating:int32 7completedIndexes?string 10failedIndexes:string
  8uncountedTerminatedPods:UncountedTerminatedPods 9ready:int32
batch.v1.JobTemplateSpec 1metadata?meta.v1.ObjectMeta 2spec?JobSpec
batch.v1.PodFailurePolicy 1rules[PodFailurePolicyRule
batch.v1.PodFailurePolicyOnExitCodesRequirement 1containerName:string 2operator:string 3values[int32
batch.v1.PodFailurePolicyOnPodConditionsPattern 1type:string 2status:string
batch.v1.PodFailurePolicyRule 1action:string 2onExitCodes:PodFailurePolicyOnExitCodesRequirement
  3onPodConditions[PodFailurePolicyOnPodConditionsPattern
batch.v1.SuccessPolicy 1rules[SuccessPolicyRule
batch.v1.SuccessPolicyRule 1succeededIndexes:string 2succeededCount:int32
batch.v1.UncountedTerminatedPods 1succeeded[string 2failed[string
certificates.v1.CertificateSigningRequest 1metadata?meta.v1.ObjectMeta 2spec:CertificateSigningRequestSpec
  3status?CertificateSigningRequestStatus
certificates.v1.CertificateSigningRequestCondition 1type:string 6status:string 2reason?string 3message?string
  4lastUpdateTime?meta.v1.Time 5lastTransitionTime?meta.v1.Time
certificates.v1.CertificateSigningRequestList 1metadata?meta.v1.ListMeta 2items[CertificateSigningRequest
certificates.v1.CertificateSigningRequestSpec 1request:bytes 7signerName:string 8expirationSeconds:int32
  5usages[string 2username?string 3uid?string 4groups[string 6extra{ExtraValue
certificates.v1.CertificateSigningRequestStatus 1conditions[CertificateSigningRequestCondition
  2certificate?bytes
certificates.v1.ClusterTrustBundle 1metadata?meta.v1.ObjectMeta 2spec:ClusterTrustBundleSpec
certificates.v1.ClusterTrustBundleList 1metadata?meta.v1.ListMeta 2items[ClusterTrustBundle
certificates.v1.ClusterTrustBundleSpec 1signerName?string 2trustBundle:string
certificates.v1.ExtraValue 1items[string
certificates.v1.PodCertificateRequest 1metadata?meta.v1.ObjectMeta 2spec:PodCertificateRequestSpec
  3status?PodCertificateRequestStatus
certificates.v1.PodCertificateRequestList 1metadata?meta.v1.ListMeta 2items[PodCertificateRequest
certificates.v1.PodCertificateRequestSpec 1signerName:string 2podName:string 3podUID:string
  4serviceAccountName:string 5serviceAccountUID:string 6nodeName:string 7nodeUID:string
  8maxExpirationSeconds:int32 12stubPKCS10Request:bytes 11unverifiedUserAnnotations{string
certificates.v1.PodCertificateRequestStatus 1conditions[meta.v1.Condition 2certificateChain?string
  4notBefore:meta.v1.Time 5beginRefreshAt:meta.v1.Time 6notAfter:meta.v1.Time
coordination.v1.Lease 1metadata?meta.v1.ObjectMeta 2spec?LeaseSpec
coordination.v1.LeaseList 1metadata?meta.v1.ListMeta 2items[Lease
coordination.v1.LeaseSpec 1holderIdentity:string 2leaseDurationSeconds:int32 3acquireTime:meta.v1.MicroTime
  4renewTime:meta.v1.MicroTime 5leaseTransitions:int32 6strategy:string 7preferredHolder:string
core.v1.AWSElasticBlockStoreVolumeSource 1volumeID:string 2fsType?string 3partition?int32 4readOnly?bool
core.v1.Affinity 1nodeAffinity:NodeAffinity 2podAffinity:PodAffinity 3podAntiAffinity:PodAntiAffinity
core.v1.AppArmorProfile 1type:string 2localhostProfile:string
core.v1.AttachedVolume 1name:string 2devicePath:string
core.v1.AvoidPods 1preferAvoidPods[PreferAvoidPodsEntry
core.v1.AzureDiskVolumeSource 1diskName:string 2diskURI:string 3cachingMode:string 4fsType:string
  5readOnly:bool 6kind:string
core.v1.AzureFilePersistentVolumeSource 1secretName:string 2shareName:string 3readOnly?bool
  4secretNamespace:string
core.v1.AzureFileVolumeSource 1secretName:string 2shareName:string 3readOnly?bool
core.v1.Binding 1metadata?meta.v1.ObjectMeta 2target:ObjectReference
core.v1.CSIPersistentVolumeSource 1driver:string 2volumeHandle:string 3readOnly?bool 4fsType?string
  5volumeAttributes{string 6controllerPublishSecretRef:SecretReference 7nodeStageSecretRef:SecretReference
  8nodePublishSecretRef:SecretReference 9controllerExpandSecretRef:SecretReference
  10nodeExpandSecretRef:SecretReference
core.v1.CSIVolumeSource 1driver:string 2readOnly:bool 3fsType:string 4volumeAttributes{string
  5nodePublishSecretRef:LocalObjectReference
core.v1.Capabilities 1add[string 2drop[string
core.v1.CephFSPersistentVolumeSource 1monitors[string 2path?string 3user?string 4secretFile?string
  5secretRef:SecretReference 6readOnly?bool
core.v1.CephFSVolumeSource 1monitors[string 2path?string 3user?string 4secretFile?string
  5secretRef:LocalObjectReference 6readOnly?bool
core.v1.CinderPersistentVolumeSource 1volumeID:string 2fsType?string 3readOnly?bool 4secretRef:SecretReference
core.v1.CinderVolumeSource 1volumeID:string 2fsType?string 3readOnly?bool 4secretRef:LocalObjectReference
core.v1.ClientIPConfig 1timeoutSeconds:int32
core.v1.ClusterTrustBundleProjection 1name:string 2signerName:string 3labelSelector:meta.v1.LabelSelector
  5optional:bool 4path:string 6user:int64
core.v1.ComponentCondition 1type:string 2status:string 3message?string 4error?string
core.v1.ComponentStatus 1metadata?meta.v1.ObjectMeta 2conditions[ComponentCondition
core.v1.ComponentStatusList 1metadata?meta.v1.ListMeta 2items[ComponentStatus
core.v1.ConfigMap 1metadata?meta.v1.ObjectMeta 4immutable:bool 2data{string 3binaryData{bytes
core.v1.ConfigMapEnvSource 1:LocalObjectReference 2optional:bool
core.v1.ConfigMapKeySelector 1:LocalObjectReference 2key:string 3optional:bool
core.v1.ConfigMapList 1metadata?meta.v1.ListMeta 2items[ConfigMap
core.v1.ConfigMapNodeConfigSource 1namespace:string 2name:string 3uid?string 4resourceVersion?string
  5kubeletConfigKey:string
core.v1.ConfigMapProjection 1:LocalObjectReference 2items[KeyToPath 4optional:bool
core.v1.ConfigMapVolumeSource 1:LocalObjectReference 2items[KeyToPath 3defaultMode:int32 4optional:bool
  5defaultUser:int64
core.v1.Container 1name:string 2image?string 3command[string 4args[string 5workingDir?string
  6ports[ContainerPort 19envFrom[EnvFromSource 7env[EnvVar 8resources?ResourceRequirements
  23resizePolicy[ContainerResizePolicy 24restartPolicy:string 25restartPolicyRules[ContainerRestartRule
  9volumeMounts[VolumeMount 21volumeDevices[VolumeDevice 10livenessProbe:Probe 11readinessProbe:Probe
  22startupProbe:Probe 12lifecycle:Lifecycle 13terminationMessagePath?string 20terminationMessagePolicy?string
  14imagePullPolicy?string 15securityContext:SecurityContext 16stdin?bool 17stdinOnce?bool 18tty?bool
core.v1.ContainerExtendedResourceRequest 1containerName:string 2resourceName:string 3requestName:string
core.v1.ContainerImage 1names[string 2sizeBytes?int64
core.v1.ContainerPort 1name?string 2hostPort?int32 3containerPort:int32 4protocol?string 5hostIP?string
core.v1.ContainerResizePolicy 1resourceName:string 2restartPolicy:string
core.v1.ContainerRestartRule 1action?string 2exitCodes:ContainerRestartRuleOnExitCodes
core.v1.ContainerRestartRuleOnExitCodes 1operator?string 2values[int32
core.v1.ContainerState 1waiting:ContainerStateWaiting 2running:ContainerStateRunning
  3terminated:ContainerStateTerminated
core.v1.ContainerStateRunning 1startedAt?meta.v1.Time
core.v1.ContainerStateTerminated 1exitCode:int32 2signal?int32 3reason?string 4message?string
  5startedAt?meta.v1.Time 6finishedAt?meta.v1.Time 7containerID?string
core.v1.ContainerStateWaiting 1reason?string 2message?string
core.v1.ContainerStatus 1name:string 2state?ContainerState 3lastState?ContainerState 4ready:bool
  5restartCount:int32 6image:string 7imageID:string 8containerID?string 9started:bool
  10allocatedResources{api.resource.Quantity 11resources:ResourceRequirements 12volumeMounts[VolumeMountStatus
  13user:ContainerUser 14allocatedResourcesStatus[ResourceStatus 15stopSignal:string
core.v1.ContainerUser 1linux:LinuxContainerUser
core.v1.DaemonEndpoint 1Port:int32
core.v1.DownwardAPIProjection 1items[DownwardAPIVolumeFile
core.v1.DownwardAPIVolumeFile 1path:string 2fieldRef:ObjectFieldSelector
  3resourceFieldRef:ResourceFieldSelector 4mode:int32 5user:int64
core.v1.DownwardAPIVolumeSource 1items[DownwardAPIVolumeFile 2defaultMode:int32 3defaultUser:int64
core.v1.EmptyDirVolumeSource 1medium?string 2sizeLimit:api.resource.Quantity 3mode:int32
core.v1.EndpointAddress 1ip:string 3hostname?string 4nodeName:string 2targetRef:ObjectReference
core.v1.EndpointPort 1name?string 2port:int32 3protocol?string 4appProtocol:string
core.v1.EndpointSubset 1addresses[EndpointAddress 2notReadyAddresses[EndpointAddress 3ports[EndpointPort
core.v1.Endpoints 1metadata?meta.v1.ObjectMeta 2subsets[EndpointSubset
core.v1.EndpointsList 1metadata?meta.v1.ListMeta 2items[Endpoints
core.v1.EnvFromSource 1prefix?string 2configMapRef:ConfigMapEnvSource 3secretRef:SecretEnvSource
core.v1.EnvVar 1name:string 2value?string 3valueFrom:EnvVarSource
core.v1.EnvVarSource 1fieldRef:ObjectFieldSelector 2resourceFieldRef:ResourceFieldSelector
  3configMapKeyRef:ConfigMapKeySelector 4secretKeyRef:SecretKeySelector 5fileKeyRef:FileKeySelector
core.v1.EphemeralContainer 1:EphemeralContainerCommon 2targetContainerName?string
core.v1.EphemeralContainerCommon 1name:string 2image?string 3command[string 4args[string 5workingDir?string
  6ports[ContainerPort 19envFrom[EnvFromSource 7env[EnvVar 8resources?ResourceRequirements
  23resizePolicy[ContainerResizePolicy 24restartPolicy:string 25restartPolicyRules[ContainerRestartRule
  9volumeMounts[VolumeMount 21volumeDevices[VolumeDevice 10livenessProbe:Probe 11readinessProbe:Probe
  22startupProbe:Probe 12lifecycle:Lifecycle 13terminationMessagePath?string 20terminationMessagePolicy?string
  14imagePullPolicy?string 15securityContext:SecurityContext 16stdin?bool 17stdinOnce?bool 18tty?bool
core.v1.EphemeralVolumeSource 1volumeClaimTemplate:PersistentVolumeClaimTemplate
core.v1.Event 1metadata:meta.v1.ObjectMeta 2involvedObject:ObjectReference 3reason?string 4message?string
  5source?EventSource 6firstTimestamp?meta.v1.Time 7lastTimestamp?meta.v1.Time 8count?int32 9type?string
  10eventTime?meta.v1.MicroTime 11series:EventSeries 12action?string 13related:ObjectReference
  14reportingComponent:string 15reportingInstance:string
core.v1.EventList 1metadata?meta.v1.ListMeta 2items[Event
core.v1.EventSeries 1count?int32 2lastObservedTime?meta.v1.MicroTime
core.v1.EventSource 1component?string 2host?string
core.v1.EvictionResponder 1name:string 2priority:int32
core.v1.ExecAction 1command[string
core.v1.FCVolumeSource 1targetWWNs[string 2lun:int32 3fsType?string 4readOnly?bool 5wwids[string
core.v1.FileKeySelector 1volumeName:string 2path:string 3key:string 4optional:bool
core.v1.FlexPersistentVolumeSource 1driver:string 2fsType?string 3secretRef:SecretReference 4readOnly?bool
  5options{string
core.v1.FlexVolumeSource 1driver:string 2fsType?string 3secretRef:LocalObjectReference 4readOnly?bool
  5options{string
core.v1.FlockerVolumeSource 1datasetName?string 2datasetUUID?string
core.v1.GCEPersistentDiskVolumeSource 1pdName:string 2fsType?string 3partition?int32 4readOnly?bool
core.v1.GRPCAction 1port:int32 2service:string 3mode:string
core.v1.GitRepoVolumeSource 1repository:string 2revision?string 3directory?string
core.v1.GlusterfsPersistentVolumeSource 1endpoints:string 2path:string 3readOnly?bool
  4endpointsNamespace:string
core.v1.GlusterfsVolumeSource 1endpoints:string 2path:string 3readOnly?bool
core.v1.HTTPGetAction 1path?string 2port:util.intstr.IntOrString 3host?string 4scheme?string
  5httpHeaders[HTTPHeader 6protocol:string
core.v1.HTTPHeader 1name:string 2value:string
core.v1.HostAlias 1ip:string 2hostnames[string
core.v1.HostIP 1ip:string
core.v1.HostPathVolumeSource 1path:string 2type:string
core.v1.ISCSIPersistentVolumeSource 1targetPortal:string 2iqn:string 3lun:int32 4iscsiInterface?string
  5fsType?string 6readOnly?bool 7portals[string 8chapAuthDiscovery?bool 11chapAuthSession?bool
  10secretRef:SecretReference 12initiatorName:string
core.v1.ISCSIVolumeSource 1targetPortal:string 2iqn:string 3lun:int32 4iscsiInterface?string 5fsType?string
  6readOnly?bool 7portals[string 8chapAuthDiscovery?bool 11chapAuthSession?bool 10secretRef:LocalObjectReference
  12initiatorName:string
core.v1.ImageVolumeSource 1reference?string 2pullPolicy?string
core.v1.ImageVolumeStatus 1imageRef?string
core.v1.KeyToPath 1key:string 2path:string 3mode:int32 4user:int64
core.v1.Lifecycle 1postStart:LifecycleHandler 2preStop:LifecycleHandler 3stopSignal:string
core.v1.LifecycleHandler 1exec:ExecAction 2httpGet:HTTPGetAction 3tcpSocket:TCPSocketAction 4sleep:SleepAction
core.v1.LimitRange 1metadata?meta.v1.ObjectMeta 2spec?LimitRangeSpec
core.v1.LimitRangeItem 1type:string 2max{api.resource.Quantity 3min{api.resource.Quantity
  4default{api.resource.Quantity 5defaultRequest{api.resource.Quantity
  6maxLimitRequestRatio{api.resource.Quantity
core.v1.LimitRangeList 1metadata?meta.v1.ListMeta 2items[LimitRange
core.v1.LimitRangeSpec 1limits[LimitRangeItem
core.v1.LinuxContainerUser 1uid:int64 2gid:int64 3supplementalGroups[int64
core.v1.List 1metadata:meta.v1.ListMeta 2items[pkg.runtime.RawExtension
core.v1.LoadBalancerIngress 1ip?string 2hostname?string 3ipMode:string 4ports[PortStatus
core.v1.LoadBalancerStatus 1ingress[LoadBalancerIngress
core.v1.LocalObjectReference 1name?string
core.v1.LocalVolumeSource 1path:string 2fsType:string
core.v1.ModifyVolumeStatus 1targetVolumeAttributesClassName?string 2status:string
core.v1.NFSVolumeSource 1server:string 2path:string 3readOnly?bool
core.v1.Namespace 1metadata?meta.v1.ObjectMeta 2spec?NamespaceSpec 3status?NamespaceStatus
core.v1.NamespaceCondition 1type:string 2status:string 4lastTransitionTime?meta.v1.Time 5reason?string
  6message?string
core.v1.NamespaceList 1metadata?meta.v1.ListMeta 2items[Namespace
core.v1.NamespaceSpec 1finalizers[string
core.v1.NamespaceStatus 1phase?string 2conditions[NamespaceCondition
core.v1.Node 1metadata?meta.v1.ObjectMeta 2spec?NodeSpec 3status?NodeStatus
core.v1.NodeAddress 1type:string 2address:string
core.v1.NodeAffinity 1requiredDuringSchedulingIgnoredDuringExecution:NodeSelector
  2preferredDuringSchedulingIgnoredDuringExecution[PreferredSchedulingTerm
core.v1.NodeAllocatableMappedResources 1name:string 2quantity:api.resource.Quantity
core.v1.NodeAllocatableOverheadResources 1name:string 2perPod:api.resource.Quantity
  3perContainer:api.resource.Quantity
core.v1.NodeAllocatableResourceClaimStatus 1resourceClaimName:string 2containers[string
  4mapping[NodeAllocatableMappedResources 5overhead[NodeAllocatableOverheadResources
core.v1.NodeCondition 1type:string 2status:string 3lastHeartbeatTime?meta.v1.Time
  4lastTransitionTime?meta.v1.Time 5reason?string 6message?string
core.v1.NodeConfigSource 2configMap:ConfigMapNodeConfigSource
core.v1.NodeConfigStatus 1assigned:NodeConfigSource 2active:NodeConfigSource 3lastKnownGood:NodeConfigSource
  4error?string
core.v1.NodeDaemonEndpoints 1kubeletEndpoint?DaemonEndpoint
core.v1.NodeFeatures 1supplementalGroupsPolicy:bool
core.v1.NodeList 1metadata?meta.v1.ListMeta 2items[Node
core.v1.NodePodPreemptionPolicy 1disableResizePreemption[string
core.v1.NodeProxyOptions 1path?string
core.v1.NodeRuntimeHandler 1name:string 2features:NodeRuntimeHandlerFeatures
core.v1.NodeRuntimeHandlerFeatures 1recursiveReadOnlyMounts:bool 2userNamespaces:bool
core.v1.NodeSelector 1nodeSelectorTerms[NodeSelectorTerm
core.v1.NodeSelectorRequirement 1key:string 2operator:string 3values[string
core.v1.NodeSelectorTerm 1matchExpressions[NodeSelectorRequirement 2matchFields[NodeSelectorRequirement
core.v1.NodeSpec 1podCIDR?string 7podCIDRs[string 3providerID?string 4unschedulable?bool 5taints[Taint
  6configSource:NodeConfigSource 2externalID?string 8podPreemptionPolicy:NodePodPreemptionPolicy
core.v1.NodeStatus 1capacity{api.resource.Quantity 2allocatable{api.resource.Quantity 3phase?string
  4conditions[NodeCondition 5addresses[NodeAddress 6daemonEndpoints?NodeDaemonEndpoints 7nodeInfo?NodeSystemInfo
  8images[ContainerImage 9volumesInUse[string 10volumesAttached[AttachedVolume 11config:NodeConfigStatus
  12runtimeHandlers[NodeRuntimeHandler 13features:NodeFeatures 14declaredFeatures[string
core.v1.NodeSwapStatus 1capacity:int64
core.v1.NodeSystemInfo 1machineID:string 2systemUUID:string 3bootID:string 4kernelVersion:string
  5osImage:string 6containerRuntimeVersion:string 7kubeletVersion:string 8kubeProxyVersion:string
  9operatingSystem:string 10architecture:string 11swap:NodeSwapStatus 12runningInUserNamespace:bool
core.v1.ObjectFieldSelector 1apiVersion?string 2fieldPath:string
core.v1.ObjectReference 1kind?string 2namespace?string 3name?string 4uid?string 5apiVersion?string
  6resourceVersion?string 7fieldPath?string
core.v1.PersistentVolume 1metadata?meta.v1.ObjectMeta 2spec?PersistentVolumeSpec
  3status?PersistentVolumeStatus
core.v1.PersistentVolumeClaim 1metadata?meta.v1.ObjectMeta 2spec?PersistentVolumeClaimSpec
  3status?PersistentVolumeClaimStatus
core.v1.PersistentVolumeClaimCondition 1type:string 2status:string 3lastProbeTime?meta.v1.Time
  4lastTransitionTime?meta.v1.Time 5reason?string 6message?string
core.v1.PersistentVolumeClaimList 1metadata?meta.v1.ListMeta 2items[PersistentVolumeClaim
core.v1.PersistentVolumeClaimSpec 1accessModes[string 4selector:meta.v1.LabelSelector
  2resources?VolumeResourceRequirements 3volumeName?string 5storageClassName:string 6volumeMode:string
  7dataSource:TypedLocalObjectReference 8dataSourceRef:TypedObjectReference 9volumeAttributesClassName:string
core.v1.PersistentVolumeClaimStatus 1phase?string 2accessModes[string 3capacity{api.resource.Quantity
  4conditions[PersistentVolumeClaimCondition 5allocatedResources{api.resource.Quantity
  7allocatedResourceStatuses{string 8currentVolumeAttributesClassName:string
  9modifyVolumeStatus:ModifyVolumeStatus 10healthStatus:VolumeHealthStatus
core.v1.PersistentVolumeClaimTemplate 1metadata?meta.v1.ObjectMeta 2spec:PersistentVolumeClaimSpec
core.v1.PersistentVolumeClaimVolumeSource 1claimName:string 2readOnly?bool
core.v1.PersistentVolumeList 1metadata?meta.v1.ListMeta 2items[PersistentVolume
core.v1.PersistentVolumeSource 1gcePersistentDisk:GCEPersistentDiskVolumeSource
  2awsElasticBlockStore:AWSElasticBlockStoreVolumeSource 3hostPath:HostPathVolumeSource
  4glusterfs:GlusterfsPersistentVolumeSource 5nfs:NFSVolumeSource 6rbd:RBDPersistentVolumeSource
  7iscsi:ISCSIPersistentVolumeSource 8cinder:CinderPersistentVolumeSource 9cephfs:CephFSPersistentVolumeSource
  10fc:FCVolumeSource 11flocker:FlockerVolumeSource 12flexVolume:FlexPersistentVolumeSource
  13azureFile:AzureFilePersistentVolumeSource 14vsphereVolume:VsphereVirtualDiskVolumeSource
  15quobyte:QuobyteVolumeSource 16azureDisk:AzureDiskVolumeSource
  17photonPersistentDisk:PhotonPersistentDiskVolumeSource 18portworxVolume:PortworxVolumeSource
  19scaleIO:ScaleIOPersistentVolumeSource 20local:LocalVolumeSource 21storageos:StorageOSPersistentVolumeSource
  22csi:CSIPersistentVolumeSource
core.v1.PersistentVolumeSpec 1capacity{api.resource.Quantity 2:PersistentVolumeSource 3accessModes[string
  4claimRef:ObjectReference 5persistentVolumeReclaimPolicy?string 6storageClassName?string 7mountOptions[string
  8volumeMode:string 9nodeAffinity:VolumeNodeAffinity 10volumeAttributesClassName:string
core.v1.PersistentVolumeStatus 1phase?string 2message?string 3reason?string
  4lastPhaseTransitionTime:meta.v1.Time
core.v1.PhotonPersistentDiskVolumeSource 1pdID:string 2fsType?string
core.v1.Pod 1metadata?meta.v1.ObjectMeta 2spec?PodSpec 3status?PodStatus
core.v1.PodAffinity 1requiredDuringSchedulingIgnoredDuringExecution[PodAffinityTerm
  2preferredDuringSchedulingIgnoredDuringExecution[WeightedPodAffinityTerm
core.v1.PodAffinityTerm 1labelSelector:meta.v1.LabelSelector 2namespaces[string 3topologyKey:string
  4namespaceSelector:meta.v1.LabelSelector 5matchLabelKeys[string 6mismatchLabelKeys[string
core.v1.PodAntiAffinity 1requiredDuringSchedulingIgnoredDuringExecution[PodAffinityTerm
  2preferredDuringSchedulingIgnoredDuringExecution[WeightedPodAffinityTerm
core.v1.PodAttachOptions 1stdin?bool 2stdout?bool 3stderr?bool 4tty?bool 5container?string
core.v1.PodCertificateProjection 1signerName?string 2keyType?string 3maxExpirationSeconds:int32
  4credentialBundlePath?string 5keyPath?string 6certificateChainPath?string 7userAnnotations{string 8user:int64
core.v1.PodCondition 1type:string 7observedGeneration?int64 2status:string 3lastProbeTime?meta.v1.Time
  4lastTransitionTime?meta.v1.Time 5reason?string 6message?string
core.v1.PodDNSConfig 1nameservers[string 2searches[string 3options[PodDNSConfigOption
core.v1.PodDNSConfigOption 1name?string 2value:string
core.v1.PodExecOptions 1stdin?bool 2stdout?bool 3stderr?bool 4tty?bool 5container?string 6command[string
core.v1.PodExtendedResourceClaimStatus 1requestMappings[ContainerExtendedResourceRequest
  2resourceClaimName:string
core.v1.PodIP 1ip:string
core.v1.PodList 1metadata?meta.v1.ListMeta 2items[Pod
core.v1.PodLogOptions 1container?string 2follow?bool 3previous?bool 4sinceSeconds:int64
  5sinceTime:meta.v1.Time 6timestamps?bool 7tailLines:int64 8limitBytes:int64 9insecureSkipTLSVerifyBackend?bool
  10stream:string
core.v1.PodOS 1name:string
core.v1.PodPortForwardOptions 1ports[int32
core.v1.PodProxyOptions 1path?string
core.v1.PodReadinessGate 1conditionType:string
core.v1.PodResourceClaim 1name:string 3resourceClaimName:string 4resourceClaimTemplateName:string
core.v1.PodResourceClaimStatus 1name:string 2resourceClaimName:string
core.v1.PodSchedulingGate 1name:string
core.v1.PodSchedulingGroup 1podGroupName:string
core.v1.PodSecurityContext 1seLinuxOptions:SELinuxOptions 8windowsOptions:WindowsSecurityContextOptions
  2runAsUser:int64 6runAsGroup:int64 3runAsNonRoot:bool 4supplementalGroups[int64
  12supplementalGroupsPolicy:string 5fsGroup:int64 7sysctls[Sysctl 9fsGroupChangePolicy:string
  10seccompProfile:SeccompProfile 11appArmorProfile:AppArmorProfile 13seLinuxChangePolicy:string
core.v1.PodSignature 1podController:meta.v1.OwnerReference
core.v1.PodSpec 1volumes[Volume 20initContainers[Container 2containers[Container
  34ephemeralContainers[EphemeralContainer 3restartPolicy?string 4terminationGracePeriodSeconds:int64
  5activeDeadlineSeconds:int64 6dnsPolicy?string 7nodeSelector{string 8serviceAccountName?string
  9serviceAccount?string 21automountServiceAccountToken:bool 10nodeName?string 11hostNetwork?bool 12hostPID?bool
  13hostIPC?bool 27shareProcessNamespace:bool 14securityContext:PodSecurityContext
  15imagePullSecrets[LocalObjectReference 16hostname?string 17subdomain?string 18affinity:Affinity
  19schedulerName?string 22tolerations[Toleration 23hostAliases[HostAlias 24priorityClassName?string
  25priority:int32 26dnsConfig:PodDNSConfig 28readinessGates[PodReadinessGate 29runtimeClassName:string
  30enableServiceLinks:bool 31preemptionPolicy:string 32overhead{api.resource.Quantity
  33topologySpreadConstraints[TopologySpreadConstraint 35setHostnameAsFQDN:bool 36os:PodOS 37hostUsers:bool
  38schedulingGates[PodSchedulingGate 39resourceClaims[PodResourceClaim 40resources:ResourceRequirements
  41hostnameOverride:string 43schedulingGroup:PodSchedulingGroup 44evictionResponders[EvictionResponder
core.v1.PodStatus 17observedGeneration?int64 1phase?string 2conditions[PodCondition 3message?string
  4reason?string 11nominatedNodeName?string 5hostIP?string 16hostIPs[HostIP 6podIP?string 12podIPs[PodIP
  7startTime:meta.v1.Time 10initContainerStatuses[ContainerStatus 8containerStatuses[ContainerStatus
  9qosClass?string 13ephemeralContainerStatuses[ContainerStatus 14resize?string
  15resourceClaimStatuses[PodResourceClaimStatus 18extendedResourceClaimStatus:PodExtendedResourceClaimStatus
  19allocatedResources{api.resource.Quantity 20resources:ResourceRequirements
  21nodeAllocatableResourceClaimStatuses[NodeAllocatableResourceClaimStatus 22volumeHealth[PodVolumeHealth
core.v1.PodTemplate 1metadata?meta.v1.ObjectMeta 2template?PodTemplateSpec
core.v1.PodTemplateList 1metadata?meta.v1.ListMeta 2items[PodTemplate
core.v1.PodTemplateSpec 1metadata?meta.v1.ObjectMeta 2spec?PodSpec
core.v1.PodVolumeHealth 1name:string 2healthConditions[VolumeHealthCondition 3lastTransitionTime?meta.v1.Time
core.v1.PortStatus 1port:int32 2protocol:string 3error:string
core.v1.PortworxVolumeSource 1volumeID:string 2fsType?string 3readOnly?bool
core.v1.Preconditions 1uid:string
core.v1.PreferAvoidPodsEntry 1podSignature:PodSignature 2evictionTime?meta.v1.Time 3reason?string
  4message?string
core.v1.PreferredSchedulingTerm 1weight:int32 2preference:NodeSelectorTerm
core.v1.Probe 1:ProbeHandler 2initialDelaySeconds?int32 3timeoutSeconds?int32 4periodSeconds?int32
  5successThreshold?int32 6failureThreshold?int32 7terminationGracePeriodSeconds:int64
core.v1.ProbeHandler 1exec:ExecAction 2httpGet:HTTPGetAction 3tcpSocket:TCPSocketAction 4grpc:GRPCAction
core.v1.ProjectedVolumeSource 1sources[VolumeProjection 2defaultMode:int32 3defaultUser:int64
core.v1.QuobyteVolumeSource 1registry:string 2volume:string 3readOnly?bool 4user?string 5group?string
  6tenant?string
core.v1.RBDPersistentVolumeSource 1monitors[string 2image:string 3fsType?string 4pool?string 5user?string
  6keyring?string 7secretRef:SecretReference 8readOnly?bool
core.v1.RBDVolumeSource 1monitors[string 2image:string 3fsType?string 4pool?string 5user?string
  6keyring?string 7secretRef:LocalObjectReference 8readOnly?bool
core.v1.RangeAllocation 1metadata?meta.v1.ObjectMeta 2range:string 3data:bytes
core.v1.ReplicationController 1metadata?meta.v1.ObjectMeta 2spec?ReplicationControllerSpec
  3status?ReplicationControllerStatus
core.v1.ReplicationControllerCondition 1type:string 2status:string 3lastTransitionTime?meta.v1.Time
  4reason?string 5message?string
core.v1.ReplicationControllerList 1metadata?meta.v1.ListMeta 2items[ReplicationController
core.v1.ReplicationControllerSpec 1replicas:int32 4minReadySeconds?int32 2selector{string
  3template:PodTemplateSpec
core.v1.ReplicationControllerStatus 1replicas:int32 2fullyLabeledReplicas?int32 4readyReplicas?int32
  5availableReplicas?int32 3observedGeneration?int64 6conditions[ReplicationControllerCondition
core.v1.ResourceClaim 1name:string 2request?string
core.v1.ResourceFieldSelector 1containerName?string 2resource:string 3divisor?api.resource.Quantity
core.v1.ResourceHealth 1resourceID:string 2health?string 6message:string
core.v1.ResourceQuota 1metadata?meta.v1.ObjectMeta 2spec?ResourceQuotaSpec 3status?ResourceQuotaStatus
core.v1.ResourceQuotaList 1metadata?meta.v1.ListMeta 2items[ResourceQuota
core.v1.ResourceQuotaSpec 1hard{api.resource.Quantity 2scopes[string 3scopeSelector:ScopeSelector
core.v1.ResourceQuotaStatus 1hard{api.resource.Quantity 2used{api.resource.Quantity
core.v1.ResourceRequirements 1limits{api.resource.Quantity 2requests{api.resource.Quantity
  3claims[ResourceClaim
core.v1.ResourceStatus 1name:string 2resources[ResourceHealth
core.v1.SELinuxOptions 1user?string 2role?string 3type?string 4level?string
core.v1.ScaleIOPersistentVolumeSource 1gateway:string 2system:string 3secretRef:SecretReference
  4sslEnabled?bool 5protectionDomain?string 6storagePool?string 7storageMode?string 8volumeName?string
  9fsType?string 10readOnly?bool
core.v1.ScaleIOVolumeSource 1gateway:string 2system:string 3secretRef:LocalObjectReference 4sslEnabled?bool
  5protectionDomain?string 6storagePool?string 7storageMode?string 8volumeName?string 9fsType?string
  10readOnly?bool
core.v1.ScopeSelector 1matchExpressions[ScopedResourceSelectorRequirement
core.v1.ScopedResourceSelectorRequirement 1scopeName:string 2operator:string 3values[string
core.v1.SeccompProfile 1type:string 2localhostProfile:string
core.v1.Secret 1metadata?meta.v1.ObjectMeta 5immutable:bool 2data{bytes 4stringData{string 3type?string
core.v1.SecretEnvSource 1:LocalObjectReference 2optional:bool
core.v1.SecretKeySelector 1:LocalObjectReference 2key:string 3optional:bool
core.v1.SecretList 1metadata?meta.v1.ListMeta 2items[Secret
core.v1.SecretProjection 1:LocalObjectReference 2items[KeyToPath 4optional:bool
core.v1.SecretReference 1name?string 2namespace?string
core.v1.SecretVolumeSource 1secretName?string 2items[KeyToPath 3defaultMode:int32 4optional:bool
  5defaultUser:int64
core.v1.SecurityContext 1capabilities:Capabilities 2privileged:bool 3seLinuxOptions:SELinuxOptions
  10windowsOptions:WindowsSecurityContextOptions 4runAsUser:int64 8runAsGroup:int64 5runAsNonRoot:bool
  6readOnlyRootFilesystem:bool 7allowPrivilegeEscalation:bool 9procMount:string 11seccompProfile:SeccompProfile
  12appArmorProfile:AppArmorProfile
core.v1.SerializedReference 1reference?ObjectReference
core.v1.Service 1metadata?meta.v1.ObjectMeta 2spec?ServiceSpec 3status?ServiceStatus
core.v1.ServiceAccount 1metadata?meta.v1.ObjectMeta 2secrets[ObjectReference
  3imagePullSecrets[LocalObjectReference 4automountServiceAccountToken:bool
core.v1.ServiceAccountList 1metadata?meta.v1.ListMeta 2items[ServiceAccount
core.v1.ServiceAccountTokenProjection 1audience?string 2expirationSeconds:int64 3path:string 4user:int64
core.v1.ServiceList 1metadata?meta.v1.ListMeta 2items[Service
core.v1.ServicePort 1name?string 2protocol?string 6appProtocol:string 3port:int32
  4targetPort?util.intstr.IntOrString 5nodePort?int32
core.v1.ServiceProxyOptions 1path?string
core.v1.ServiceSpec 1ports[ServicePort 2selector{string 3clusterIP?string 18clusterIPs[string 4type?string
  5externalIPs[string 7sessionAffinity?string 8loadBalancerIP?string 9loadBalancerSourceRanges[string
  10externalName?string 11externalTrafficPolicy?string 12healthCheckNodePort?int32
  13publishNotReadyAddresses?bool 14sessionAffinityConfig:SessionAffinityConfig 19ipFamilies[string
  17ipFamilyPolicy:string 20allocateLoadBalancerNodePorts:bool 21loadBalancerClass:string
  22internalTrafficPolicy:string 23trafficDistribution:string
core.v1.ServiceStatus 1loadBalancer?LoadBalancerStatus 2conditions[meta.v1.Condition
core.v1.SessionAffinityConfig 1clientIP:ClientIPConfig
core.v1.SleepAction 1seconds:int64
core.v1.StorageOSPersistentVolumeSource 1volumeName?string 2volumeNamespace?string 3fsType?string
  4readOnly?bool 5secretRef:ObjectReference
core.v1.StorageOSVolumeSource 1volumeName?string 2volumeNamespace?string 3fsType?string 4readOnly?bool
  5secretRef:LocalObjectReference
core.v1.Sysctl 1name:string 2value:string
core.v1.TCPSocketAction 1port:util.intstr.IntOrString 2host?string
core.v1.Taint 1key:string 2value?string 3effect:string 4timeAdded:meta.v1.Time
core.v1.Toleration 1key?string 2operator?string 3value?string 4effect?string 5tolerationSeconds:int64
core.v1.TopologySelectorLabelRequirement 1key:string 2values[string
core.v1.TopologySelectorTerm 1matchLabelExpressions[TopologySelectorLabelRequirement
core.v1.TopologySpreadConstraint 1maxSkew:int32 2topologyKey:string 3whenUnsatisfiable:string
  4labelSelector:meta.v1.LabelSelector 5minDomains:int32 6nodeAffinityPolicy:string 7nodeTaintsPolicy:string
  8matchLabelKeys[string
core.v1.TypedLocalObjectReference 1apiGroup:string 2kind:string 3name:string
core.v1.TypedObjectReference 1apiGroup:string 2kind:string 3name:string 4namespace:string
core.v1.Volume 1name:string 2:VolumeSource
core.v1.VolumeDevice 1name:string 2devicePath:string
core.v1.VolumeHealthCondition 1status:string 2reason:string 3message?string
core.v1.VolumeHealthStatus 1healthConditions[VolumeHealthCondition 2lastTransitionTime?meta.v1.Time
core.v1.VolumeMount 1name:string 2readOnly?bool 7recursiveReadOnly:string 3mountPath:string 4subPath?string
  5mountPropagation:string 6subPathExpr?string 8bindMountOptions[string
core.v1.VolumeMountStatus 1name:string 2mountPath:string 3readOnly?bool 4recursiveReadOnly:string
  5volumeStatus:VolumeStatus
core.v1.VolumeNodeAffinity 1required:NodeSelector
core.v1.VolumeProjection 1secret:SecretProjection 2downwardAPI:DownwardAPIProjection
  3configMap:ConfigMapProjection 4serviceAccountToken:ServiceAccountTokenProjection
  5clusterTrustBundle:ClusterTrustBundleProjection 6podCertificate:PodCertificateProjection
core.v1.VolumeResourceRequirements 1limits{api.resource.Quantity 2requests{api.resource.Quantity
core.v1.VolumeSource 1hostPath:HostPathVolumeSource 2emptyDir:EmptyDirVolumeSource
  3gcePersistentDisk:GCEPersistentDiskVolumeSource 4awsElasticBlockStore:AWSElasticBlockStoreVolumeSource
  5gitRepo:GitRepoVolumeSource 6secret:SecretVolumeSource 7nfs:NFSVolumeSource 8iscsi:ISCSIVolumeSource
  9glusterfs:GlusterfsVolumeSource 10persistentVolumeClaim:PersistentVolumeClaimVolumeSource
  11rbd:RBDVolumeSource 12flexVolume:FlexVolumeSource 13cinder:CinderVolumeSource 14cephfs:CephFSVolumeSource
  15flocker:FlockerVolumeSource 16downwardAPI:DownwardAPIVolumeSource 17fc:FCVolumeSource
  18azureFile:AzureFileVolumeSource 19configMap:ConfigMapVolumeSource
  20vsphereVolume:VsphereVirtualDiskVolumeSource 21quobyte:QuobyteVolumeSource 22azureDisk:AzureDiskVolumeSource
  23photonPersistentDisk:PhotonPersistentDiskVolumeSource 26projected:ProjectedVolumeSource
  24portworxVolume:PortworxVolumeSource 25scaleIO:ScaleIOVolumeSource 27storageos:StorageOSVolumeSource
  28csi:CSIVolumeSource 29ephemeral:EphemeralVolumeSource 30image:ImageVolumeSource
core.v1.VolumeStatus 1image:ImageVolumeStatus
core.v1.VsphereVirtualDiskVolumeSource 1volumePath:string 2fsType?string 3storagePolicyName?string
  4storagePolicyID?string
core.v1.WeightedPodAffinityTerm 1weight:int32 2podAffinityTerm:PodAffinityTerm
core.v1.WindowsSecurityContextOptions 1gmsaCredentialSpecName:string 2gmsaCredentialSpec:string
  3runAsUserName:string 4hostProcess:bool
discovery.v1.Endpoint 1addresses[string 2conditions?EndpointConditions 3hostname:string
  4targetRef:core.v1.ObjectReference 5deprecatedTopology{string 6nodeName:string 7zone:string
  8hints:EndpointHints
discovery.v1.EndpointConditions 1ready:bool 2serving:bool 3terminating:bool
discovery.v1.EndpointHints 1forZones[ForZone 2forNodes[ForNode
discovery.v1.EndpointPort 1name:string 2protocol:string 3port:int32 4appProtocol:string
discovery.v1.EndpointSlice 1metadata?meta.v1.ObjectMeta 4addressType:string 2endpoints[Endpoint
  3ports[EndpointPort
discovery.v1.EndpointSliceList 1metadata?meta.v1.ListMeta 2items[EndpointSlice
discovery.v1.ForNode 1name:string
discovery.v1.ForZone 1name:string
events.v1.Event 1metadata:meta.v1.ObjectMeta 2eventTime:meta.v1.MicroTime 3series:EventSeries
  4reportingController?string 5reportingInstance?string 6action?string 7reason?string
  8regarding?core.v1.ObjectReference 9related:core.v1.ObjectReference 10note?string 11type?string
  12deprecatedSource?core.v1.EventSource 13deprecatedFirstTimestamp?meta.v1.Time
  14deprecatedLastTimestamp?meta.v1.Time 15deprecatedCount?int32
events.v1.EventList 1metadata?meta.v1.ListMeta 2items[Event
events.v1.EventSeries 1count:int32 2lastObservedTime:meta.v1.MicroTime
flowcontrol.v1.ExemptPriorityLevelConfiguration 1nominalConcurrencyShares:int32 2lendablePercent:int32
flowcontrol.v1.FlowDistinguisherMethod 1type:string
flowcontrol.v1.FlowSchema 1metadata?meta.v1.ObjectMeta 2spec?FlowSchemaSpec 3status?FlowSchemaStatus
flowcontrol.v1.FlowSchemaCondition 1type?string 2status?string 3lastTransitionTime?meta.v1.Time 4reason?string
  5message?string
flowcontrol.v1.FlowSchemaList 1metadata?meta.v1.ListMeta 2items[FlowSchema
flowcontrol.v1.FlowSchemaSpec 1priorityLevelConfiguration:PriorityLevelConfigurationReference
  2matchingPrecedence:int32 3distinguisherMethod:FlowDistinguisherMethod 4rules[PolicyRulesWithSubjects
flowcontrol.v1.FlowSchemaStatus 1conditions[FlowSchemaCondition
flowcontrol.v1.GroupSubject 1name:string
flowcontrol.v1.LimitResponse 1type:string 2queuing:QueuingConfiguration
flowcontrol.v1.LimitedPriorityLevelConfiguration 1nominalConcurrencyShares:int32 2limitResponse?LimitResponse
  3lendablePercent:int32 4borrowingLimitPercent:int32
flowcontrol.v1.NonResourcePolicyRule 1verbs[string 6nonResourceURLs[string
flowcontrol.v1.PolicyRulesWithSubjects 1subjects[Subject 2resourceRules[ResourcePolicyRule
  3nonResourceRules[NonResourcePolicyRule
flowcontrol.v1.PriorityLevelConfiguration 1metadata?meta.v1.ObjectMeta 2spec?PriorityLevelConfigurationSpec
  3status?PriorityLevelConfigurationStatus
flowcontrol.v1.PriorityLevelConfigurationCondition 1type?string 2status?string
  3lastTransitionTime?meta.v1.Time 4reason?string 5message?string
flowcontrol.v1.PriorityLevelConfigurationList 1metadata?meta.v1.ListMeta 2items[PriorityLevelConfiguration
flowcontrol.v1.PriorityLevelConfigurationReference 1name:string
flowcontrol.v1.PriorityLevelConfigurationSpec 1type:string 2limited:LimitedPriorityLevelConfiguration
  3exempt:ExemptPriorityLevelConfiguration
flowcontrol.v1.PriorityLevelConfigurationStatus 1conditions[PriorityLevelConfigurationCondition
flowcontrol.v1.QueuingConfiguration 1queues:int32 2handSize:int32 3queueLengthLimit:int32
flowcontrol.v1.ResourcePolicyRule 1verbs[string 2apiGroups[string 3resources[string 4clusterScope?bool
  5namespaces[string
flowcontrol.v1.ServiceAccountSubject 1namespace:string 2name:string
flowcontrol.v1.Subject 1kind:string 2user:UserSubject 3group:GroupSubject
  4serviceAccount:ServiceAccountSubject
flowcontrol.v1.UserSubject 1name:string
networking.v1.HTTPIngressPath 1path?string 3pathType:string 2backend:IngressBackend
networking.v1.HTTPIngressRuleValue 1paths[HTTPIngressPath
networking.v1.IPAddress 1metadata?meta.v1.ObjectMeta 2spec?IPAddressSpec
networking.v1.IPAddressList 1metadata?meta.v1.ListMeta 2items[IPAddress
networking.v1.IPAddressSpec 1parentRef:ParentReference
networking.v1.IPBlock 1cidr:string 2except[string
networking.v1.Ingress 1metadata?meta.v1.ObjectMeta 2spec?IngressSpec 3status?IngressStatus
networking.v1.IngressBackend 4service:IngressServiceBackend 3resource:core.v1.TypedLocalObjectReference
networking.v1.IngressClass 1metadata?meta.v1.ObjectMeta 2spec?IngressClassSpec
networking.v1.IngressClassList 1metadata?meta.v1.ListMeta 2items[IngressClass
networking.v1.IngressClassParametersReference 1apiGroup:string 2kind:string 3name:string 4scope:string
  5namespace:string
networking.v1.IngressClassSpec 1controller?string 2parameters:IngressClassParametersReference
networking.v1.IngressList 1metadata?meta.v1.ListMeta 2items[Ingress
networking.v1.IngressLoadBalancerIngress 1ip?string 2hostname?string 4ports[IngressPortStatus
networking.v1.IngressLoadBalancerStatus 1ingress[IngressLoadBalancerIngress
networking.v1.IngressPortStatus 1port:int32 2protocol:string 3error:string
networking.v1.IngressRule 1host?string 2:IngressRuleValue
networking.v1.IngressRuleValue 1http:HTTPIngressRuleValue
networking.v1.IngressServiceBackend 1name:string 2port?ServiceBackendPort
networking.v1.IngressSpec 4ingressClassName:string 1defaultBackend:IngressBackend 2tls[IngressTLS
  3rules[IngressRule
networking.v1.IngressStatus 1loadBalancer?IngressLoadBalancerStatus
networking.v1.IngressTLS 1hosts[string 2secretName?string
networking.v1.NetworkPolicy 1metadata?meta.v1.ObjectMeta 2spec?NetworkPolicySpec
networking.v1.NetworkPolicyEgressRule 1ports[NetworkPolicyPort 2to[NetworkPolicyPeer
networking.v1.NetworkPolicyIngressRule 1ports[NetworkPolicyPort 2from[NetworkPolicyPeer
networking.v1.NetworkPolicyList 1metadata?meta.v1.ListMeta 2items[NetworkPolicy
networking.v1.NetworkPolicyPeer 1podSelector:meta.v1.LabelSelector 2namespaceSelector:meta.v1.LabelSelector
  3ipBlock:IPBlock
networking.v1.NetworkPolicyPort 1protocol:string 2port:util.intstr.IntOrString 3endPort:int32
networking.v1.NetworkPolicySpec 1podSelector:meta.v1.LabelSelector 2ingress[NetworkPolicyIngressRule
  3egress[NetworkPolicyEgressRule 4policyTypes[string
networking.v1.ParentReference 1group?string 2resource?string 3namespace?string 4name?string
networking.v1.ServiceBackendPort 1name?string 2number?int32
networking.v1.ServiceCIDR 1metadata?meta.v1.ObjectMeta 2spec?ServiceCIDRSpec 3status?ServiceCIDRStatus
networking.v1.ServiceCIDRList 1metadata?meta.v1.ListMeta 2items[ServiceCIDR
networking.v1.ServiceCIDRSpec 1cidrs[string
networking.v1.ServiceCIDRStatus 1conditions[meta.v1.Condition
node.v1.Overhead 1podFixed{api.resource.Quantity
node.v1.RuntimeClass 1metadata?meta.v1.ObjectMeta 2handler:string 3overhead:Overhead 4scheduling:Scheduling
node.v1.RuntimeClassList 1metadata?meta.v1.ListMeta 2items[RuntimeClass
node.v1.Scheduling 1nodeSelector{string 2tolerations[core.v1.Toleration
policy.v1.Eviction 1metadata?meta.v1.ObjectMeta 2deleteOptions:meta.v1.DeleteOptions
policy.v1.PodDisruptionBudget 1metadata?meta.v1.ObjectMeta 2spec?PodDisruptionBudgetSpec
  3status?PodDisruptionBudgetStatus
policy.v1.PodDisruptionBudgetList 1metadata?meta.v1.ListMeta 2items[PodDisruptionBudget
policy.v1.PodDisruptionBudgetSpec 1minAvailable:util.intstr.IntOrString 2selector:meta.v1.LabelSelector
  3maxUnavailable:util.intstr.IntOrString 4unhealthyPodEvictionPolicy:string
policy.v1.PodDisruptionBudgetStatus 1observedGeneration?int64 2disruptedPods{meta.v1.Time
  3disruptionsAllowed:int32 4currentHealthy:int32 5desiredHealthy:int32 6expectedPods:int32
  7conditions[meta.v1.Condition
rbac.v1.AggregationRule 1clusterRoleSelectors[meta.v1.LabelSelector
rbac.v1.ClusterRole 1metadata?meta.v1.ObjectMeta 2rules[PolicyRule 3aggregationRule:AggregationRule
rbac.v1.ClusterRoleBinding 1metadata?meta.v1.ObjectMeta 2subjects[Subject 3roleRef:RoleRef
rbac.v1.ClusterRoleBindingList 1metadata?meta.v1.ListMeta 2items[ClusterRoleBinding
rbac.v1.ClusterRoleList 1metadata?meta.v1.ListMeta 2items[ClusterRole
rbac.v1.PolicyRule 1verbs[string 2apiGroups[string 3resources[string 4resourceNames[string
  5nonResourceURLs[string
rbac.v1.Role 1metadata?meta.v1.ObjectMeta 2rules[PolicyRule
rbac.v1.RoleBinding 1metadata?meta.v1.ObjectMeta 2subjects[Subject 3roleRef:RoleRef
rbac.v1.RoleBindingList 1metadata?meta.v1.ListMeta 2items[RoleBinding
rbac.v1.RoleList 1metadata?meta.v1.ListMeta 2items[Role
rbac.v1.RoleRef 1apiGroup:string 2kind:string 3name:string
rbac.v1.Subject 1kind:string 2apiGroup?string 3name:string 4namespace?string
resource.v1.AllocatedDeviceStatus 1driver:string 2pool:string 3device:string 7shareID:string
  4conditions[meta.v1.Condition 5data:pkg.runtime.RawExtension 6networkData:NetworkDeviceData
resource.v1.AllocationResult 1devices?DeviceAllocationResult 3nodeSelector:core.v1.NodeSelector
  5allocationTimestamp:meta.v1.Time
resource.v1.CELDeviceSelector 1expression:string
resource.v1.CapacityRequestPolicy 1default:api.resource.Quantity 3validValues[api.resource.Quantity
  4validRange:CapacityRequestPolicyRange
resource.v1.CapacityRequestPolicyRange 1min:api.resource.Quantity 2max:api.resource.Quantity
  3step:api.resource.Quantity
resource.v1.CapacityRequirements 1requests{api.resource.Quantity
resource.v1.Counter 1value:api.resource.Quantity
resource.v1.CounterSet 1name:string 2counters{Counter
resource.v1.Device 1name:string 2attributes{DeviceAttribute 3capacity{DeviceCapacity
  4consumesCounters[DeviceCounterConsumption 5nodeName:string 6nodeSelector:core.v1.NodeSelector 7allNodes:bool
  8taints[DeviceTaint 9bindsToNode:bool 10bindingConditions[string 11bindingFailureConditions[string
  12allowMultipleAllocations:bool 14nodeAllocatableResources{NodeAllocatableResource
resource.v1.DeviceAllocationConfiguration 1source:string 2requests[string 3:DeviceConfiguration
resource.v1.DeviceAllocationResult 1results[DeviceRequestAllocationResult
  2config[DeviceAllocationConfiguration
resource.v1.DeviceAttribute 2int:int64 3bool:bool 4string:string 5version:string 6ints[int64 7bools[bool
  8strings[string 9versions[string
resource.v1.DeviceCapacity 1value:api.resource.Quantity 2requestPolicy:CapacityRequestPolicy
resource.v1.DeviceClaim 1requests[DeviceRequest 2constraints[DeviceConstraint 3config[DeviceClaimConfiguration
resource.v1.DeviceClaimConfiguration 1requests[string 2:DeviceConfiguration
resource.v1.DeviceClass 1metadata?meta.v1.ObjectMeta 2spec:DeviceClassSpec
resource.v1.DeviceClassConfiguration 1:DeviceConfiguration
resource.v1.DeviceClassList 1metadata?meta.v1.ListMeta 2items[DeviceClass
resource.v1.DeviceClassSpec 1selectors[DeviceSelector 2config[DeviceClassConfiguration
  4extendedResourceName:string
resource.v1.DeviceConfiguration 1opaque:OpaqueDeviceConfiguration
resource.v1.DeviceConstraint 1requests[string 2matchAttribute:string 3distinctAttribute:string
resource.v1.DeviceCounterConsumption 1counterSet:string 2counters{Counter 3compatibilityGroups[string
resource.v1.DeviceDerivedAttribute 1name:string 2expression:string
resource.v1.DeviceRequest 1name:string 2exactly:ExactDeviceRequest 3firstAvailable[DeviceSubRequest
resource.v1.DeviceRequestAllocationResult 1request:string 2driver:string 3pool:string 4device:string
  5adminAccess:bool 6tolerations[DeviceToleration 7bindingConditions[string 8bindingFailureConditions[string
  9shareID:string 10consumedCapacity{api.resource.Quantity 11skipNodeOperations[string
resource.v1.DeviceSelector 1cel:CELDeviceSelector
resource.v1.DeviceSubRequest 1name:string 2deviceClassName:string 3selectors[DeviceSelector
  4allocationMode?string 5count?int64 6tolerations[DeviceToleration 7capacity:CapacityRequirements
  8derivedAttributes[DeviceDerivedAttribute
resource.v1.DeviceTaint 1key:string 2value?string 3effect:string 4timeAdded:meta.v1.Time
resource.v1.DeviceTaintRule 1metadata?meta.v1.ObjectMeta 2spec:DeviceTaintRuleSpec
  3status?DeviceTaintRuleStatus
resource.v1.DeviceTaintRuleList 1metadata?meta.v1.ListMeta 2items[DeviceTaintRule
resource.v1.DeviceTaintRuleSpec 1deviceSelector:DeviceTaintSelector 2taint?DeviceTaint
resource.v1.DeviceTaintRuleStatus 1conditions[meta.v1.Condition
resource.v1.DeviceTaintSelector 2driver:string 3pool:string 4device:string
resource.v1.DeviceToleration 1key?string 2operator?string 3value?string 4effect?string
  5tolerationSeconds:int64
resource.v1.ExactDeviceRequest 1deviceClassName:string 2selectors[DeviceSelector 3allocationMode?string
  4count?int64 5adminAccess:bool 6tolerations[DeviceToleration 7capacity:CapacityRequirements
  8derivedAttributes[DeviceDerivedAttribute
resource.v1.NetworkDeviceData 1interfaceName?string 2ips[string 3hardwareAddress?string
resource.v1.NodeAllocatableMapping 1capacityKey:string 2capacityMultiplier:api.resource.Quantity
  3deviceMultiplier:api.resource.Quantity
resource.v1.NodeAllocatableOverhead 1perPod:api.resource.Quantity 2perContainer:api.resource.Quantity
resource.v1.NodeAllocatableResource 3mapping:NodeAllocatableMapping 4overhead:NodeAllocatableOverhead
resource.v1.OpaqueDeviceConfiguration 1driver:string 2parameters:pkg.runtime.RawExtension
resource.v1.ResourceClaim 1metadata?meta.v1.ObjectMeta 2spec:ResourceClaimSpec 3status?ResourceClaimStatus
resource.v1.ResourceClaimConsumerReference 1apiGroup?string 3resource:string 4name:string 5uid:string
resource.v1.ResourceClaimList 1metadata?meta.v1.ListMeta 2items[ResourceClaim
resource.v1.ResourceClaimSpec 1devices:DeviceClaim
resource.v1.ResourceClaimStatus 1allocation:AllocationResult 2reservedFor[ResourceClaimConsumerReference
  4devices[AllocatedDeviceStatus
resource.v1.ResourceClaimTemplate 1metadata?meta.v1.ObjectMeta 2spec:ResourceClaimTemplateSpec
resource.v1.ResourceClaimTemplateList 1metadata?meta.v1.ListMeta 2items[ResourceClaimTemplate
resource.v1.ResourceClaimTemplateSpec 1metadata?meta.v1.ObjectMeta 2spec:ResourceClaimSpec
resource.v1.ResourcePool 1name:string 2generation:int64 3resourceSliceCount:int64
resource.v1.ResourceSlice 1metadata?meta.v1.ObjectMeta 2spec:ResourceSliceSpec
resource.v1.ResourceSliceList 1metadata?meta.v1.ListMeta 2items[ResourceSlice
resource.v1.ResourceSliceSpec 1driver:string 2pool:ResourcePool 3nodeName:string
  4nodeSelector:core.v1.NodeSelector 5allNodes:bool 6devices[Device 7perDeviceNodeSelection:bool
  8sharedCounters[CounterSet 9partitionTypeAttribute:string 10skipNodeOperations[string
scheduling.v1.PriorityClass 1metadata?meta.v1.ObjectMeta 2value:int32 3globalDefault?bool 4description?string
  5preemptionPolicy:string
scheduling.v1.PriorityClassList 1metadata?meta.v1.ListMeta 2items[PriorityClass
storage.v1.CSIDriver 1metadata?meta.v1.ObjectMeta 2spec:CSIDriverSpec
storage.v1.CSIDriverList 1metadata?meta.v1.ListMeta 2items[CSIDriver
storage.v1.CSIDriverSpec 1attachRequired:bool 2podInfoOnMount:bool 3volumeLifecycleModes[string
  4storageCapacity:bool 5fsGroupPolicy:string 6tokenRequests[TokenRequest 7requiresRepublish:bool
  8seLinuxMount:bool 9nodeAllocatableUpdatePeriodSeconds:int64 10serviceAccountTokenInSecrets:bool
  11preventPodSchedulingIfMissing:bool
storage.v1.CSINode 1metadata?meta.v1.ObjectMeta 2spec:CSINodeSpec 3status?CSINodeStatus
storage.v1.CSINodeDriver 1name:string 2nodeID:string 3topologyKeys[string 4allocatable:VolumeNodeResources
storage.v1.CSINodeList 1metadata?meta.v1.ListMeta 2items[CSINode
storage.v1.CSINodeSpec 1drivers[CSINodeDriver
storage.v1.CSINodeStatus 1storageHealth[StorageHealth
storage.v1.CSIStorageCapacity 1metadata?meta.v1.ObjectMeta 2nodeTopology:meta.v1.LabelSelector
  3storageClassName:string 4capacity:api.resource.Quantity 5maximumVolumeSize:api.resource.Quantity
storage.v1.CSIStorageCapacityList 1metadata?meta.v1.ListMeta 2items[CSIStorageCapacity
storage.v1.StorageClass 1metadata?meta.v1.ObjectMeta 2provisioner:string 3parameters{string
  4reclaimPolicy:string 5mountOptions[string 6allowVolumeExpansion:bool 7volumeBindingMode:string
  8allowedTopologies[core.v1.TopologySelectorTerm
storage.v1.StorageClassList 1metadata?meta.v1.ListMeta 2items[StorageClass
storage.v1.StorageHealth 1name:string 2healthConditions[StorageHealthCondition
storage.v1.StorageHealthCondition 1status:string 2reason:string 3message?string 4accessMode:string
  5volumeMode:string 6lastTransitionTime?meta.v1.Time
storage.v1.TokenRequest 1audience:string 2expirationSeconds:int64
storage.v1.VolumeAttachment 1metadata?meta.v1.ObjectMeta 2spec:VolumeAttachmentSpec
  3status?VolumeAttachmentStatus
storage.v1.VolumeAttachmentList 1metadata?meta.v1.ListMeta 2items[VolumeAttachment
storage.v1.VolumeAttachmentSource 1persistentVolumeName:string 2inlineVolumeSpec:core.v1.PersistentVolumeSpec
storage.v1.VolumeAttachmentSpec 1attacher:string 2source:VolumeAttachmentSource 3nodeName:string
storage.v1.VolumeAttachmentStatus 1attached:bool 2attachmentMetadata{string 3attachError:VolumeError
  4detachError:VolumeError
storage.v1.VolumeAttributesClass 1metadata?meta.v1.ObjectMeta 2driverName:string 3parameters{string
storage.v1.VolumeAttributesClassList 1metadata?meta.v1.ListMeta 2items[VolumeAttributesClass
storage.v1.VolumeError 1time?meta.v1.Time 2message?string 3errorCode:int32
storage.v1.VolumeNodeResources 1count:int32
`;var Ws={":":"single","?":"omitted if zero","[":"list","{":"map"};function Qs(){let e=new Map,[t,n]=["",new Map];for(let r of Lo.replace(/^#.*/,"").trim().split(/\s+/)){let[,o,s="",a,c=""]=/^(\d+)(.*?)([:?[{])(.+)$/.exec(r)??[];if(o===void 0)[t,n]=[r.replace(/\w+$/,""),new Map],e.set(r,n);else{let l=Ws[a];n.set(Number(o),{name:s,shape:l,type:/^[A-Z]/.test(c)?t+c:c})}}return e}var Oo;function No(e){return Oo??=Qs(),Oo.get(e)}function Do(e,t){let[n,r="core"]=e.split("/").reverse();return`${r.split(".")[0]}.${n}.${t}`}var Io="k8s\0",Js=40;function xt(e){let t=0,n=s=>{if(s<0||t+s>e.length)throw new RangeError("the message is incomplete");return t+=s,e.slice(t-s,t)},r=()=>{for(let[s,a]=[0n,0n];a<70n;a+=7n){let c=n(1).charCodeAt(0);if(s|=BigInt(c&127)<<a,c<128)return BigInt.asIntN(64,s)}throw new RangeError("a number is too long")},o=[];for(;t<e.length;){let s=Number(r()),a=s&7;if(s<8||![0,1,2,5].includes(a))throw new RangeError("a tag is invalid");let c=()=>a===2?Number(r()):a===1?8:4;o.push([s>>>3,a===0?r():n(c())])}return o}var kt=e=>typeof e=="string"?e:"",ze=e=>se(kt(e))??I(kt(e));function Vo(e,t){if(e.size===0)return null;let n=new Date(Number(e.get(1)??0)*1e3).toISOString().slice(0,-5),r=String(Math.floor(Number(e.get(2)??0)/1e3)).padStart(6,"0");return t?`${n}.${r}Z`:`${n}Z`}var Xs={"meta.v1.Time":e=>Vo(e,!1),"meta.v1.MicroTime":e=>Vo(e,!0),"api.resource.Quantity":e=>ze(e.get(1)),"util.intstr.IntOrString":e=>e.get(1)===1n?ze(e.get(3)):e.get(2)??0n,"pkg.runtime.RawExtension":e=>ze(e.get(1))};function Zs(e,t){let n=se(e);if(n!==void 0&&!new RegExp("^\\p{Cc}|(?![\\t\\n\\r])\\p{Cc}","u").test(n))return n;try{return Yn(e,"",t+1)}catch{return I(e)}}function Zn(e,t,n){if(typeof e=="bigint")return t==="bool"?e!==0n:e;if(t==="bytes"||n>=Js)return I(e);if(t===void 0||t==="string")return t===void 0?Zs(e,n):ze(e);let r=Xs[t]?.(new Map(xt(e)));if(r!==void 0)return r;let o=Yn(e,t,n+1);return t.endsWith(".ExtraValue")?o.get("items")??[]:o}function Ys(e,{name:t,shape:n,type:r},o,s){if(n==="map"){let c=new Map(xt(kt(o))),l=e.get(t)??new Map;e.set(t,l.set(ze(c.get(1)),Zn(c.get(2)??"",r,s)));return}let a=Zn(o,r,s);if(n==="list"){let c=e.get(t)??[];c.push(a),e.set(t,c)}else if(t===""&&a instanceof Map)for(let[c,l]of a)e.set(c,l);else(n==="single"||a)&&e.set(t,a)}var ea={name:"metadata",shape:"single",type:"meta.v1.ObjectMeta"};function Yn(e,t,n){let r=No(t),o=new Map,s=new Map;for(let[a,c]of xt(e)){let l=r?.get(a)??(n===0&&a===1?ea:void 0);if(l===void 0){let d=s.get(a)??[];d.push(Zn(c,void 0,n)),s.set(a,d)}else l.name!=="managedFields"&&Ys(o,l,c,n)}for(let[a,c]of s)o.set(`field ${a}`,c.length===1?c[0]:c);return o}function $o(e){if(e.startsWith(Io))try{let t=new Map(xt(e.slice(Io.length))),n=new Map(xt(kt(t.get(1)))),[r,o]=[ze(n.get(1)),ze(n.get(2))],s=Yn(kt(t.get(2)),Do(r,o),0);return o===""?void 0:new Map([["apiVersion",r],["kind",o],...s])}catch{return}}var ta=/^(?!(true|false|null|yes|no|on|off|y|n)$)[a-z_/][\w./@+=-]*(?:[ :][\w./@+=-]+)*$/i,er=e=>ta.test(e)?e:JSON.stringify(e),Bo=e=>e instanceof Map?e.size>0:Array.isArray(e)&&e.length>0,tr=e=>`  ${e}`;function nr(e){if(typeof e=="string"){let t=/^\S.*\n/.test(e)&&!new RegExp("\\n\\n$|(?![\\t\\n])\\p{Cc}","u").test(e),n=e.endsWith(`
`)?"|":"|-";return t?[n,...e.replace(/\n$/,"").split(`
`)]:[er(e)]}return typeof e!="object"||e===null?[String(e)]:Bo(e)?Array.isArray(e)?e.flatMap(t=>nr(t).map((n,r)=>r===0?`- ${n}`:tr(n))):[...e].flatMap(([t,n])=>{let r=nr(n);return Bo(n)?[`${er(t)}:`].concat(Array.isArray(n)?r:r.map(tr)):r.map((o,s)=>s===0?`${er(t)}: ${o}`:tr(o))}):[Array.isArray(e)?"[]":"{}"]}var jo=e=>nr(e).join(`
`);var ue=64*1024,na=100;function ra(e){try{if(typeof JSON.parse(e)!="object")return}catch{return}let[t,n]=["",0],r=()=>`
${"  ".repeat(n)}`;for(let[o]of e.matchAll(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[\]{}:,]|[^\s"[\]{}:,]+/g))if(o==="{"||o==="["){if(n+=1,n>na)return;t+=o+r()}else o==="}"||o==="]"?(n-=1,t+=r()+o):o===","?t+=o+r():o===":"?t+=": ":t+=/^[[{]/.test(o)?o.replace(/\s/g,""):o;return t}function st(e){let t=$o(e);if(t){let s=jo(t),a=s.length>ue;return{text:s.slice(0,ue),format:"Kubernetes object",syntax:"YAML",isCut:a}}let n=e.length>ue,r=se(e);if(r===void 0||new RegExp("(?![\\t\\n\\r])\\p{Cc}","u").test(r))return{text:no(e.slice(0,ue/4)),format:"binary",syntax:void 0,isCut:e.length>ue/4};let o=n?void 0:ra(r);return o!==void 0?{text:o,format:"JSON",syntax:"JSON",isCut:n}:{text:r.slice(0,ue),format:"text",syntax:Ao(r),isCut:n}}function Fo(e,t){return Xn(st(e).text,st(t).text,{timeout:500,maxEditLength:5e3})}function qo({label:e,isDifference:t=!1,children:n}){return i("section",{class:t?"text difference":"text",tabIndex:0,"aria-label":e,children:i("pre",{children:n})})}function de({value:e,length:t=e.length}){let{content:n,kind:r,isCut:o}=H(()=>{let{text:c,format:l,syntax:d,isCut:u}=st(e);return{content:(d&&Eo(c,d).map((p,m)=>p.kind?i("span",{class:`token ${p.kind}`,children:p.text},m):p.text))??c,kind:l,isCut:u}},[e]),s=`only the first ${M(r==="binary"?ue/4:ue)}`,a=[r!=="text"&&r,(o||e.length<t)&&s].filter(Boolean);return i("div",{class:"value",children:[i(qo,{label:"Value",children:e===""?i("span",{class:"faint",children:"empty"}):n}),a.length>0&&i("p",{class:"format",children:a.join(", ")})]})}function an({before:e,after:t}){let n=H(()=>Fo(e,t),[e,t]),r=H(()=>st(e).isCut||st(t).isCut,[e,t]);if(n===void 0)return i("p",{class:"faint",children:"The two versions differ too much to be compared."});let o=n.flatMap(({value:s,added:a,removed:c})=>{let l=a?"+":c?"\u2212":" ";return s.replace(/\n$/,"").split(`
`).map(d=>({sign:l,text:d}))});return i(qo,{label:"What changed",isDifference:!0,children:[e===t&&i("span",{class:"faint",children:["The value is the same.",`
`]}),r&&i("span",{class:"faint",children:["Only the beginnings of these long values are compared.",`
`]}),o.map(({sign:s,text:a},c)=>i("span",{class:s==="+"?"added":s===" "?"":"removed",children:`${s} ${a}
`},c))]})}var oa="Another client has changed the key meanwhile. Nothing was saved.";function cn({text:e,question:t,act:n}){let r=E(!1),o=s=>{r.value=!1,s&&n()};return r.value?i(ia,{text:e,question:t,answer:o}):i("button",{type:"button",onClick:()=>r.value=!0,children:e})}function ia({text:e,question:t,answer:n}){let r=V(null);return k(()=>r.current?.focus(),[]),i("div",{class:"question",role:"alertdialog","aria-label":t,children:[i("p",{children:t}),i("button",{type:"button",class:"danger",onClick:()=>n(!0),children:e})," ",i("button",{type:"button",ref:r,onClick:()=>n(!1),children:"Cancel"})]})}function Ho({name:e,pair:t,newest:n}){let r=E(void 0),o=E(""),s=t.value.length<=ue?se(t.value):void 0,a=s===void 0?void 0:eo(s),c=async(l,d)=>{try{let u=d?.modRevision??0,f=await jn({key:e,value:l,seen:u,keepsLease:!!d?.lease});if(o.value=f?l===void 0?"Deleted.":"Saved.":oa,f)r.value=void 0;else if(r.value){let p=await Xt(e);r.value={...r.value,base:p,theirs:p}}}catch(u){o.value=U(u)}};return i("div",{class:"edit",children:[r.value?i(sa,{draft:r.value,change:l=>r.value=l,save:c}):i("p",{class:"buttons",children:[a&&i("button",{type:"button",onClick:()=>r.value={...a,base:n},children:"Edit"}),!n&&i("button",{type:"button",onClick:()=>c(t.value,n),children:"Restore this version"}),n&&i(cn,{text:"Delete",question:`Delete ${P(e)}?`,act:()=>c(void 0,n)})]}),i("p",{role:"status",children:o.value})]})}function sa({draft:e,change:t,save:n}){let r=V(null);k(()=>r.current?.focus(),[]);let o=Q(e.text.replaceAll(`
`,e.lineEnd));return i("form",{onSubmit:a=>{a.preventDefault(),n(o,e.base)},children:[i("label",{children:["New value",i("textarea",{ref:r,rows:8,spellcheck:!1,value:e.text,onInput:a=>t({...e,text:a.currentTarget.value})})]}),e.theirs&&i(_,{children:[i("p",{children:"Your changes to the current value:"}),i(an,{before:e.theirs.value,after:o})]}),i("p",{class:"buttons",children:[i("button",{type:"submit",children:e.theirs?"Save mine instead":"Save"}),i("button",{type:"button",onClick:()=>t(void 0),children:"Cancel"})]})]})}function Ko({created:e}){let t=E("");return i("details",{class:"new",children:[i("summary",{children:"Create a key"}),i("form",{onSubmit:async r=>{r.preventDefault();let o=r.target,s=new FormData(o),[a,c]=[Q(String(s.get("key"))),Q(String(s.get("value")).replaceAll(`\r
`,`
`))];try{let l=a!==""&&await jn({key:a,value:c,seen:0,keepsLease:!1});t.value=l?"Created.":"The key already exists.",l&&(o.reset(),e(a))}catch(l){t.value=U(l)}},children:[i("label",{children:["New key ",i("input",{name:"key",required:!0,autocomplete:"off",spellcheck:!1})]}),i("label",{children:["Value ",i("textarea",{name:"value",rows:3,spellcheck:!1})]}),i("button",{type:"submit",children:"Create"}),i("span",{role:"status",children:t.value})]})]})}var zo=10,Go="Waiting for the member's response.",Wo=e=>x("v3/lease/revoke",{ID:BigInt(`0x${e}`).toString()}).catch(()=>{});function Uo({claim:e}){return i(_,{children:[i("a",{href:ce("key",e.key),children:e.value===""?`lease ${e.leaseId}`:P(e.value)}),e.value!==""&&i("span",{class:"faint",children:[" lease ",e.leaseId]})]})}function aa({lock:e}){let[t,...n]=e.queue;return i("li",{children:[i("h3",{class:"path",children:P(e.name)}),t&&i("p",{children:["held by ",i(Uo,{claim:t})]}),n.length===0?i("p",{class:"faint",children:"no waiters"}):i("details",{open:n.length<=3,children:[i("summary",{children:[b(n.length)," waiting"]}),i("ol",{children:n.slice(0,100).map(r=>i("li",{children:i(Uo,{claim:r})},r.key))})]}),F.value&&t&&i(cn,{text:"Release",question:"This revokes the holder's lease and deletes its keys. The holder may go on as if it had the lock.",act:()=>Wo(t.leaseId)})]})}function Qo(e){let t=E(!1),n=e.length-zo,r=n>0&&i("button",{type:"button",onClick:()=>t.value=!t.value,children:t.value?"Show fewer":`Show ${b(n)} more`});return{shown:t.value?e:e.slice(0,zo),button:r}}var rr=()=>$.value&&$.value!=="root"?" that you may read":"";function ca(){let{locks:e=[],isComplete:t=!0}=Ne.value??{},{shown:n,button:r}=Qo(e),[o]=e,s=o&&`quoratectl get --prefix ${ae(o.name)}/ --sort-by=CREATE`;return i(Pe,{id:"locks",title:"Locks and elections",...s?{command:s}:{},children:[e.length===0&&i("p",{class:"faint",children:Ne.value?`There are no locks or elections${rr()}.`:Go}),i("ul",{class:"locks",children:n.map(a=>i(aa,{lock:a},a.name))}),r,!t&&i("p",{class:"faint",children:"This page shows only some of the leases, so locks may be missing."})]})}function la({lease:e}){let t=Math.max(0,e.endsAt-performance.now())/1e3,n=Math.min(1,t/e.ttlSeconds),r=e.keyCount-e.keys.length,o=e.keyCount===0?"":` and delete its ${N(e.keyCount,"key")}`;return i("li",{children:[i("span",{class:"path",children:[e.keys.length===0&&i("span",{class:"faint",children:"no keys"}),e.keys.map(s=>i("a",{href:ce("key",s),children:P(s)},s)),r>0&&i("span",{class:"faint",children:["and ",b(r)," more"]})]}),i("span",{class:"faint left",children:["lease ",e.id]}),i("span",{class:"left",children:[G(t)," of ",G(e.ttlSeconds)]}),i("span",{class:"bar","aria-hidden":"true",children:i("span",{style:{width:`${100*n}%`}})}),F.value&&i(cn,{text:"Revoke",question:`Revoke the lease${o}?`,act:()=>Wo(e.id)})]})}function ua(){let{leases:e=[],leaseCount:t=0,isComplete:n=!0}=Ne.value??{},{shown:r,button:o}=Qo(e);return i(Pe,{id:"leases",title:"Leases",command:"quoratectl lease list",children:[i("p",{class:"faint",children:Ne.value?t===0?`There are no leases${rr()}.`:`${n?"":"At least "}${N(t,"lease")}${rr()}, the next to expire first`:Go}),i("ul",{class:"leases",children:r.map(s=>i(la,{lease:s},s.id))}),o]})}function Jo(){return k(xo,[]),i(_,{children:[i(ot,{title:"Locks and leases"}),i(ca,{}),i(ua,{})]})}var da=500,ma=5e3,Xo=200,pa=30,fa=30,ln=(e,t)=>t==="\0"||e<t;function De(e,t=e,n=te(e)){return{kind:"folder",path:e,start:t,end:n,keys:void 0,countedAt:0,entries:void 0,next:t,isOpen:!1,isLoading:!1,error:"",changedAt:0}}function Tt(e,t){let n=t.indexOf("/",e.path.length);return n<0?t:t.slice(0,n+1)}function Zo(e,t){return Tt(e,t)===t&&(!t.endsWith("/")||t===e.path)}function Yo(e,t){let[n,r]=[0,e.length];for(;n<r;){let o=n+r>>1;e[o].path<t?n=o+1:r=o}return n}var un=class{constructor(t,n=Bn,r=Zt){this.roots=t;this.read=n;this.readMany=r}roots;read;readMany;version=C(0);revision=0;missed=new Set;touch(){this.version.value+=1}async open(t){t.isOpen=!0,this.touch(),t.entries===void 0&&await this.loadMore(t);let[n,...r]=t.entries??[];n?.kind==="folder"&&r.length===0&&t.next===void 0&&!n.isOpen&&await this.open(n)}async reveal(t){let n=this.roots.find(o=>t>=o.start&&ln(t,o.end)),r=fa;for(;n;){n.isOpen=!0;let o=Tt(n,t);for(;n.next!==void 0&&n.next<=o&&r>0;r-=1)await this.loadMore(n);let s=n.entries?.[Yo(n.entries,o)];n=s?.kind==="folder"&&s.path===o?s:void 0}this.touch()}close(t){t.isOpen=!1,this.touch()}async loadMore(t){if(t.isLoading||t.next===void 0)return;t.isLoading=!0,t.error="",this.touch();let n=t.next,r=[];this.missed.add(r);try{let o=await this.page(t,n,Xo);t.entries=[...t.entries??[],...o.entries],t.next=o.next,this.catchUp(t,n,r)}catch(o){t.error=o instanceof Error?o.message:String(o)}this.missed.delete(r),t.isLoading=!1,this.touch()}catchUp(t,n,r){let{keys:o}=t;for(let s of r){let{key:a}=s.pair;a>=t.start&&ln(a,t.end)&&Tt(t,a)>=n&&this.applyBelow(t,s,performance.now())}t.keys=o}async page(t,n,r){let o=[],s=n;for(let a=0;s!==void 0&&o.length<r&&a<pa;a+=1){let c=Math.min(ma,Math.max(da,t.entries?.length??0)),l=await this.read({key:s,end:t.end,limit:c,keysOnly:!0});s===t.start&&(t.keys=l.count,t.countedAt=l.revision),this.revision=Math.min(this.revision||l.revision,l.revision);for(let{key:f,modRevision:p}of l.pairs){let m=Tt(t,f);Zo(t,f)?o.push({kind:"key",path:m,modRevision:p,changedAt:0}):o.at(-1)?.path!==m&&o.push(De(m))}let d=o.at(-1),u=d?.kind==="folder"?d.end:`${l.pairs.at(-1)?.key}\0`;s=l.more&&u!=="\0"&&ln(u,t.end)?u:void 0}return await this.countKeys(o),{entries:o,next:s}}async countKeys(t){let n=t.filter(r=>r.kind==="folder");try{let r=await this.readMany(n.map(({start:o,end:s})=>({key:o,end:s,countOnly:!0})));n.forEach((o,s)=>{o.keys=r[s]?.count,o.countedAt=r[s]?.revision??0})}catch{}}async refresh(){let t=this.revision;this.revision=0;let n=async r=>{let o=r.entries;if(!r.isOpen||o===void 0){r.entries=void 0,r.next=r.start;return}let s=await this.page(r,r.start,Xo),a=new Map(o.map(u=>[u.path,u])),c=performance.now();r.entries=s.entries.map(u=>{let f=a.get(u.path);if(u.kind==="folder"&&f?.kind==="folder"){let m=f.keys===u.keys?f.changedAt:c;return Object.assign(f,{keys:u.keys,countedAt:u.countedAt,changedAt:m})}let p=f?.kind!=="key"||f.modRevision!==u.modRevision;return{...u,changedAt:p?c:f.changedAt}});let{next:l}=s,d=l===void 0?[]:o.filter(u=>u.path>=l);r.entries.push(...d),r.next=d.length>0?r.next:l;for(let u of r.entries)u.kind==="folder"&&await n(u)};try{for(let r of this.roots)await n(r)}catch(r){throw this.revision=t,r}this.touch()}apply(t,n=performance.now()){for(let r of this.missed)r.push(...t);for(let r of t){let{key:o}=r.pair,s=this.roots.find(a=>o>=a.start&&ln(o,a.end));s&&this.applyBelow(s,r,n),this.revision=Math.max(this.revision,r.pair.modRevision)}this.touch()}applyBelow(t,n,r){let{key:o,modRevision:s,version:a}=n.pair;t.changedAt=r,t.keys!==void 0&&s>t.countedAt&&(t.keys+=n.type==="delete"?-1:a===1?1:0);let c=t.entries;if(c===void 0)return;let l=Tt(t,o),d=Yo(c,l),u=c[d]?.path===l?c[d]:void 0,f=t.next===void 0||l<t.next;if(Zo(t,o))n.type==="delete"?u?.kind==="key"&&u.modRevision<=s&&c.splice(d,1):u?.kind==="key"?Object.assign(u,s>u.modRevision?{modRevision:s,changedAt:r}:{}):f&&c.splice(d,0,{kind:"key",path:l,modRevision:s,changedAt:r});else{let p=u?.kind==="folder"?u:De(l);if(u===void 0&&(n.type==="delete"||!f))return;u===void 0&&(Object.assign(p,{keys:0,countedAt:s-1}),c.splice(d,0,p)),this.applyBelow(p,n,r),p.keys===0&&c.splice(d,1)}}rows(){let t=[],n=(s,a)=>{for(let l of s.entries??[])t.push({entry:l,level:a,parent:s}),l.kind==="folder"&&l.isOpen&&n(l,a+1);let c=ga(s);c&&t.push({entry:s,level:a,parent:s,note:c})},[r,...o]=this.roots;if(r&&o.length===0&&r.start==="\0")return n(r,0),t;for(let s of this.roots)t.push({entry:s,level:0,parent:void 0}),s.isOpen&&n(s,1);return t}};function dn(e,t){if(t!==void 0)return P(e.path.slice(t.path.length))||".";let{start:n,end:r}=e;return r===te(n)?`${P(n)}\u2026`:r===`${n}\0`?P(n):`${P(n)} to ${r==="\0"?"the end":P(r)}`}function ga(e){return e.error?"error":e.isLoading?"loading":e.next!==void 0?"more":e.entries?.length===0?"empty":void 0}var ei=e=>e.slice(0,e.lastIndexOf("/")+1),ni=()=>De("","\0","\0"),or={type:"READWRITE",start:"\0",end:"\0"};async function Mt(e){return(await x("v3/auth/user/get",{name:e})).roles??[]}async function ir(e){if(e==="root")return[or];let{perm:t=[]}=await x("v3/auth/role/get",{role:e});return t.map(({permType:n="READ",key:r="",range_end:o})=>{let s=K(r);return{type:n,start:s,end:o?K(o):`${s}\0`}})}async function At(e){try{let t=e===null||e==="root"?["root"]:await Mt(e);return t.includes("root")?[or]:(await Promise.all(t.map(ir))).flat()}catch{return[or]}}function mn(e,t){let n=e.filter(d=>d.type!=="WRITE"),r=d=>u=>u.start<=d&&(u.end==="\0"||te(d)<=u.end),o=[...new Set([t,...n.map(d=>d.start)])].filter(d=>d.startsWith(t)),s=o.filter(d=>n.some(r(d))),a=d=>!s.some(u=>u!==d&&d.startsWith(u)),c=o.filter(d=>d!==t&&!s.includes(d)),l=d=>d.filter(a).sort().map(u=>u.slice(t.length));return{prefixes:l(s),names:l(c)}}var ti=(e,t)=>e.start<=t.start&&(e.end==="\0"||t.end!=="\0"&&t.end<=e.end);async function ri(e){let t=(await At(e)).filter(o=>o.type!=="WRITE").map(({start:o,end:s})=>De(ei(o),o,s)),n=(o,s)=>!t.some((a,c)=>c!==s&&ti(a,o)&&(c<s||!ti(o,a))),r=t.filter(n).sort((o,s)=>o.start<s.start?-1:1);return r.map((o,s)=>{let a=r[s-1]?.end??"";return a>o.start?De(ei(a),a,o.end):o})}var va=2e3,oi=async e=>(await x("dynamodb/DescribeTable",{TableName:e})).Table;async function ii(e){return(await x("dynamodb/DescribeTimeToLive",{TableName:e})).TimeToLiveDescription.AttributeName}var si=e=>async t=>{let n=await x("dynamodb/ListTables",{ExclusiveStartTableName:t});return{rows:n.TableNames.filter(o=>o.toLowerCase().includes(e.toLowerCase())),next:n.LastEvaluatedTableName}},pn=e=>e.KeySchema.map(t=>t.AttributeName),sr=(e,t)=>e.AttributeDefinitions.find(n=>n.AttributeName===t)?.AttributeType??"S";function ha(e,t){let{TableName:n}=e;if(t.text==="")return["Scan",{TableName:n,Limit:nt}];if(t.kind==="partition"){let[a=""]=pn(e),c={KeyConditionExpression:"#key = :key",ExpressionAttributeNames:{"#key":a},ExpressionAttributeValues:{":key":{[sr(e,a)]:t.text}}};return["Query",{TableName:n,Limit:nt,...c}]}let r=/^-?\d{1,19}(\.\d{1,19})?$/.test(t.text),o=(a,c)=>`contains(#a${c}, :text)${r?` OR #a${c} = :number`:""}`,s={FilterExpression:t.attributes.map(o).join(" OR "),ExpressionAttributeNames:Object.fromEntries(t.attributes.map((a,c)=>[`#a${c}`,a])),ExpressionAttributeValues:{":text":{S:t.text},...r&&{":number":{N:t.text}}}};return["Scan",{TableName:n,Limit:va,...s}]}var ai=(e,t)=>async n=>{let[r,o]=ha(e,t),s=await x(`dynamodb/${r}`,{...o,ExclusiveStartKey:n});return{rows:s.Items,next:s.LastEvaluatedKey}};function Et(e){let[t,n]=Object.entries(e)[0]??[];switch(t){case"N":return String(n);case"NS":return`[${n.join(", ")}]`;case"NULL":return"null";case"L":return`[${n.map(Et).join(", ")}]`;case"M":return`{${Object.entries(n).map(([o,s])=>`${JSON.stringify(o)}: ${Et(s)}`).join(", ")}}`;default:return JSON.stringify(n)}}var ci=(e,t)=>Object.hasOwn(e,t)?e[t]:void 0;function li(e,t){let n=new Map;for(let o of t.flatMap(s=>Object.keys(s)))n.set(o,(n.get(o)??0)+1);let r=[...n].sort(([,o],[,s])=>s-o).map(([o])=>o);return[...new Set([...pn(e),...r])]}function ie(e){let{label:t,pager:n,columns:r,empty:o,isSelected:s,total:a}=e,{rows:c,offset:l,isLoading:d,hasPrevious:u,hasNext:f,error:p}=n.page.value,m=V(null);k(()=>m.current?.scrollTo({top:0}),[n,l]);let v=f?"Nothing found so far. Next continues the search.":u?"No more":o,y=`${b(l+1)}\u2013${b(l+c.length)}${a?` of ${b(a)}`:""}`;return i("div",{class:"list",children:[i("section",{class:"rows",ref:m,tabIndex:0,"aria-label":t,"aria-busy":d,children:[c.length>0&&i("table",{children:[i("thead",{children:i("tr",{children:r.map((g,S)=>i("th",{scope:"col",class:g.class,children:g.title},S))})}),i("tbody",{children:c.map((g,S)=>i("tr",{class:s?.(g)?"selected":void 0,children:r.map((h,w)=>i("td",{class:h.class,children:h.cell(g,l+S)},w))},S))})]}),i(Oe,{error:p}),c.length===0&&!p&&i("p",{class:"empty",children:d?"Searching\u2026":v})]}),(c.length>0||u||f)&&i("div",{class:"paging",children:[i("span",{role:"status",children:d?"Loading\u2026":c.length>0&&y}),(u||f||d)&&i(_,{children:[i("button",{type:"button",disabled:!u,onClick:()=>n.previous(),children:"Previous"}),i("button",{type:"button",disabled:!f&&!d,onClick:()=>n.next(),children:"Next"})]})]})]})}function me({label:e,search:t,children:n}){return i("form",{class:"search",onSubmit:o=>{o.preventDefault(),t(String(new FormData(o.target).get("search")))},children:[n,i("span",{class:"field",children:[i("input",{type:"search",name:"search","aria-label":e,placeholder:e,autocomplete:"off",autocapitalize:"none",spellcheck:!1,onInput:o=>o.currentTarget.value===""&&t("")}),i("button",{type:"submit",children:"Find"})]})]})}function Lt({label:e,value:t,options:n,choose:r}){return i("select",{"aria-label":e,value:t,onChange:o=>r(o.currentTarget.value),children:n.map(([o,s])=>i("option",{value:o,children:s},o))})}var ba=12,Sa=40,_a=200;function Pa(e){let t=typeof e?.S=="string"?e.S:e?Et(e):"";return J(t.slice(0,_a))}function Ra({item:e,close:t}){let[n,r]=O(!1),o=V(null);return k(()=>o.current?.showModal(),[]),i("dialog",{ref:o,class:"panel","aria-label":"Item",onClose:t,children:[i("header",{children:[i("h2",{children:"Item"}),i("label",{class:"switch",children:[i("input",{type:"checkbox",checked:n,onChange:()=>r(!n)}),"Types"]}),i("button",{type:"button",onClick:()=>o.current?.close(),children:"Close"})]}),i(de,{value:Q(n?JSON.stringify(e):Et({M:e}))})]})}function Ca({table:e}){let[t,n]=O("contains"),[r,o]=O({kind:"partition",text:""}),[s,a]=O(void 0),c=re(ai(e,r),[r]),l=li(e,c.page.value.rows),d=V(new Set).current;for(let y of l)d.add(y);let u=y=>o(t==="contains"?{kind:t,text:y,attributes:[...d].slice(0,Sa)}:{kind:"partition",text:y}),f=l.slice(0,ba).map((y,g)=>{let S=w=>Pa(ci(w,y)),h=w=>i("button",{type:"button",class:"link",onClick:()=>a(w),children:S(w)});return{title:J(y),class:"code attribute",cell:g===0?h:S}}),p=[["contains","An attribute contains"],["partition","The partition key is"]],[m,v]=r.text?["No items match.",void 0]:["No items.",e.ItemCount];return i(_,{children:[i(me,{label:"Search items",search:u,children:i(Lt,{label:"Kind of search",value:t,options:p,choose:n})}),r.kind==="contains"&&r.text&&i("p",{class:"note",children:["Case-sensitive, in the attributes ",J(r.attributes.join(", ")),"."]}),i(ie,{label:"Items",pager:c,columns:f,empty:m,total:v}),s&&i(Ra,{item:s,close:()=>a(void 0)})]})}function wa(e,t){let n=pn(e).map((o,s)=>[s===0?"Partition key":"Sort key",`${o} (${sr(e,o)})`]),r=[...e.GlobalSecondaryIndexes??[],...e.LocalSecondaryIndexes??[]];return[...n,["Items",b(e.ItemCount)],["Size",M(e.TableSizeBytes)],["Indexes",r.map(o=>o.IndexName).join(", ")||"none"],["Stream",e.StreamSpecification?.StreamViewType??"off"],["TTL attribute",t??"none"]]}function xa({name:e}){let{value:t,error:n}=le(()=>Promise.all([oi(e),ii(e)]),[]);return i("article",{"aria-label":`Table ${e}`,children:[i("h2",{class:"path",children:J(e)}),i(Oe,{error:n}),t&&i(_,{children:[i(oe,{facts:wa(...t)}),i(Ca,{table:t[0]}),i("p",{class:"same",children:i(B,{text:`quoratectl dynamodb scan ${t[0].TableName}`})})]})]})}function ka({prefixes:e,names:t}){let[n,r]=O(""),o=e[0]==="",a=o?si(n):sn(async()=>t.filter(m=>m.toLowerCase().includes(n.toLowerCase())),async m=>P(m)),c=re(a,[n,o,t.join()]),[l]=c.page.value.rows;k(()=>{l!==void 0&&ge.value===""&&tn(Le("dynamodb",l))},[l,ge.value]);let d=m=>i("a",{href:Le("dynamodb",m),children:m}),u=`No tables${o?"":" that you may list"}${n?" match":""}.`,f=!o&&e.length>0;return i(_,{children:[i(me,{label:f?"Name of a table":"Search tables",search:m=>f&&m?location.assign(Le("dynamodb",m)):r(m)}),f&&i("p",{class:"note",children:["Enter a name to open a table. You may read",e.map(m=>i("code",{children:[P(m),"*"]},m))]}),i(ie,{label:"Tables",columns:[{title:"Table",class:"main code",cell:d}],pager:c,empty:u,isSelected:m=>m===ge.value})]})}function ui(){let e=le(()=>At($.value??null),[$.value]),t=ge.value;return i("div",{class:"panes narrow",children:[i("div",{class:"panel",children:e.value&&i(ka,{...mn(e.value,"dynamodb/")})}),i("div",{class:"panel",children:t?i(xa,{name:t},t):i("p",{class:"empty",children:"Choose a table to see its items."})})]})}var Ta={good:"\u2713",warning:"!",bad:"\u2715"},Ma=2;function di({isTitle:e}){let t=e?"h1":"h2",n=A.value;if(fe.value>=Ma||n===void 0){let a=n?.members.find(l=>l.id===n.member_id),c=n?`${a?ne(a):"The member"}, which serves this page, does not respond.`:fe.value===0?"Loading\u2026":"The member does not respond.";return i("section",{class:`health ${fe.value===0?"":"bad"}`,"aria-label":"Health",children:[i("div",{role:"status",children:i(t,{children:c})}),n&&i(Aa,{})]})}let{level:r,sentence:o,steps:s}=Ro(n);return r==="good"&&!e?null:i("section",{class:`health ${r}`,"aria-label":"Health",children:[i("div",{role:"status",children:i(t,{children:[i("span",{class:"sign","aria-hidden":"true",children:Ta[r]}),o]})}),e&&s.length>0&&i("ol",{class:"steps",children:s.map(({text:a,command:c})=>i("li",{children:[a," ",c&&i(B,{text:c})]},a))})]})}function Aa(){let e=A.value,t=e?.members.filter(n=>n.id!==e.member_id&&n.client_urls[0]);return t?.length?i("p",{children:[Pt.value?"Looking for another member. ":"Continue on another member: ",t.map(n=>i("a",{class:"other",href:`${n.client_urls[0]}/console/${location.hash}`,children:ne(n)},n.id))]}):i("p",{children:"The page tries again every few seconds."})}var Ue=C("off"),Ea=1e6,La={live:0,busy:5e3,off:1e3};async function*Oa(e){let t=e.getReader(),n=new TextDecoder,r="";for(;;){let{done:o,value:s}=await t.read();if(o)return;let a=(r+n.decode(s,{stream:!0})).split(`
`);r=a.pop()??"",yield{lines:a.filter(c=>c!=="").map(c=>JSON.parse(c)),length:s.length}}}function Na(e){return e.flatMap(n=>n.result?.events??[]).map(n=>({type:n.type==="DELETE"?"delete":"put",pair:Ye(n.kv??{})}))}function Da(e){let t=e.revision===0?{}:{start_revision:String(e.revision+1)};return e.roots.map(r=>{let o={key:I(r.start),range_end:I(r.end)};return JSON.stringify({create_request:{...o,...t}})}).join(`
`)}async function Ia(e,t){let n=e.revision!==0,r=new AbortController,o=AbortSignal.any([t,r.signal]),s=await fetch("api/v3/watch",{method:"POST",body:Da(e),signal:o});if(!s.ok||s.body===null)return!1;let[a,c]=[0,0];for await(let{lines:l,length:d}of Oa(s.body)){let u=Math.floor(performance.now()/1e3);[a,c]=[u,u===a?c+d:d];let f=c>Ea,p=!n&&e.revision!==0&&l.some(y=>y.result?.created),m=l.some(y=>y.error!==void 0||y.result?.canceled);if(f||p||m)return r.abort(),Ue.value=f?"busy":"off",!0;Ue.value="live";let v=Na(l);v.length>0&&e.apply(v)}return!1}async function mi(e,t){for(;!t.aborted;){let n=new AbortController,r=()=>document.hidden&&n.abort();document.addEventListener("visibilitychange",r);try{!document.hidden&&await Ia(e,AbortSignal.any([t,n.signal]))?await e.refresh():Ue.value="off"}catch{Ue.value="off"}document.removeEventListener("visibilitychange",r),await new Promise(o=>setTimeout(o,La[Ue.value]))}}var vn=({key:e,end:t})=>({key:I(e),range_end:t===void 0?void 0:I(t)});function ar(e){let t=Ye(e.kv??{}),n=e.prev_kv&&Ye(e.prev_kv);return e.type==="DELETE"?{key:t.key,kind:"deleted",before:n,after:void 0}:{key:t.key,kind:!n&&t.version===1?"created":"changed",before:n,after:t}}function Va(e){return e.lease_expired?"lease expired":e.user?`by ${P(Q(e.user))}`:"anonymous"}function cr({changes:e=[],more:t}){let n=[];for(let r of e){let o=Number(r.revision),s=n.at(-1);if(s?.number!==o){let a=Number(r.time_unix_ms??0)||void 0;s={number:o,timeMs:a,author:a?Va(r):"",changes:[],cutAt:void 0},n.push(s)}s.changes.push(ar(r.event??{})),t&&r===e.at(-1)&&(s.cutAt=r.index||void 0)}return n}var fn=10,$a=4,pi=100;function lr(e,t,n=0,r=0){let o={before_revision:String(n),before_index:r};return x("v3/history/list",{...vn(e),limit:t,...o})}async function Ba(e,t){let n=e.end===void 0,r=[],o={more:!0};for(let s=0;o.more&&r.length<fn&&s<$a;s+=1){o=await lr(e,n?fn:pi,r.at(-1)?.number??t);let c=cr(o),l=c.at(-1);l&&n?l.cutAt=void 0:l?.cutAt!==void 0&&c.length>1&&c.pop(),r.push(...c)}return{revisions:r.slice(0,fn),hasOlder:!!o.more||r.length>fn,compactRevision:Number(o.compact_revision??0)}}async function fi(e,t){let[n]=cr(await lr(e,pi,t.number,t.cutAt)),r=n?.number===t.number?n:void 0;return{...t,changes:[...t.changes,...r?.changes??[]],cutAt:r?.cutAt}}function gi(e,t,n){return t>=n?t:e.end===void 0?n:void 0}var gn=class{constructor(t){this.scope=t}scope;page=C(void 0);newest=C(void 0);error=C("");starts=C([]);queue=Promise.resolve();isRefreshQueued=!1;refresh(){return this.isRefreshQueued?this.queue:(this.isRefreshQueued=!0,this.enqueue(async()=>{this.isRefreshQueued=!1;let t=this.page.value;if(t!==void 0){let n=await lr(this.scope,1),[r]=cr(n),o=Number(n.compact_revision??0)!==t.compactRevision;if(r?.number===this.newest.value?.number&&!o)return;this.starts.value.length>0&&(this.newest.value=r)}await this.show(this.starts.value)}))}older(){return this.enqueue(async()=>{let t=this.page.value?.revisions.at(-1);t&&this.page.value?.hasOlder&&await this.show([...this.starts.value,t.number])})}newer(){return this.enqueue(()=>this.show(this.starts.value.slice(0,-1)))}async show(t){let n=await Ba(this.scope,t.at(-1)??0);this.page.value=n,this.starts.value=t,t.length===0&&(this.newest.value=n.revisions[0])}enqueue(t){return this.queue=this.queue.then(async()=>{try{await t(),this.error.value=""}catch(n){this.error.value=U(n)}}),this.queue}};var ja=400,Fa=3;function hn({changes:e,hasKeys:t}){let n=e.length<=Fa;return i("ul",{class:"changes",children:e.map(r=>i(qa,{change:r,hasKey:t,mayOpen:n},r.key))})}function qa({change:e,hasKey:t,mayOpen:n}){let{key:r,kind:o,before:s,after:a}=e,c=(s?.value.length??0)+(a?.value.length??0),l=E(n&&c<=ja);return i("li",{children:i("details",{open:l.value,onToggle:d=>l.value=d.currentTarget.open,children:[i("summary",{children:[i("span",{class:`kind ${o}`,children:o})," ",t&&i("span",{class:"path",children:P(r)}),a?.lease&&i("span",{class:"faint",children:[" with lease ",a.lease]})]}),l.value&&i(Ha,{change:e})]})})}function Ha({change:{kind:e,before:t,after:n}}){if(e!=="created"&&t===void 0)return i(_,{children:[n&&i(de,{value:n.value}),i("p",{class:"faint",children:"The previous value was compacted."})]});let[r,o]=[t?.value??"",n?.value??""];return r===""&&o===""?i(de,{value:""}):i(an,{before:r,after:o})}var vi=100,yi=6e4,bi=e=>new Date(e).setMilliseconds(999);async function Ka(e){if("revision"in e)return e.revision;let t={time_unix_ms:String(e.timeMs)};return Number((await x("v3/history/revision-at",t)).revision??0)}function hi(e){return e.type==="DELETE"?"deleted":e.prev_kv?"changed":"created"}async function Si(e,t){let n=await Ka(t),r={...vn(e),revision:String(n),dry_run:!0},o=await x("v3/history/rollback",r,yi),{changes:s=[],leased_keys:a=[]}=o,c={changed:0,created:0,deleted:0};for(let l of s)c[hi(l)]+=1;return{revision:n,seenRevision:Number(o.header?.revision),count:s.length,counts:c,changes:s.slice(0,vi).map(l=>({...ar(l),kind:hi(l)})),leasedCount:a.length,leasedKeys:a.slice(0,vi).map(K)}}async function _i(e,t){let n={revision:String(t.revision),seen_revision:String(t.seenRevision)},r=await x("v3/history/rollback",{...vn(e),...n},yi);return qe.value+=1,{revision:Number(r.header?.revision),count:Number(r.changed??0)}}var za=[{pattern:/changed in the meantime/,text:"Another client has changed a key since this review. Nothing was rolled back.",mayRetry:!0},{pattern:/rollback is too large/,text:"The rollback is too large for one revision. Nothing was rolled back. Choose a narrower prefix.",mayRetry:!1},{pattern:/revision at that time is unknown/,text:"The state at that time is unknown: it was compacted, or written before times were recorded.",mayRetry:!1},{pattern:/revision has been compacted/,text:"That revision was compacted, so its values are gone. Choose a later one.",mayRetry:!1},{pattern:/permission denied/,text:"Permission denied: you need to be allowed to read all of these keys, and to write each one that changes.",mayRetry:!1},{pattern:/not capable/,text:"Rollbacks need release 0.4.0 or later on all members. Nothing was rolled back.",mayRetry:!0}];function ur(e,t){let n=U(e),r=za.find(({pattern:s})=>s.test(n));if(r)return{text:r.text,mayRetry:r.mayRetry};let o=e instanceof Se&&e.status<500&&e.status!==408;return t&&!o?{text:`The rollback may or may not have been applied: ${n}`,mayRetry:!0}:{text:`Nothing was rolled back: ${n}`,mayRetry:!0}}function Pi({review:e}){return i("form",{class:"when",onSubmit:n=>{n.preventDefault();let r=String(new FormData(n.target).get("time"));e({timeMs:bi(r)})},children:[i("label",{children:["Local time"," ",i("input",{name:"time",type:"datetime-local",step:1,min:"1970-01-02T00:00",max:"9999-12-31T00:00",required:!0})]}),i("button",{type:"submit",children:"Roll back to this time"})]})}function Ua(e){switch(e.name){case"comparing":return"Comparing\u2026";case"review":return e.plan.count===0?`Nothing to roll back: no key ${e.plan.leasedCount>0?"without a lease ":""}differs.`:`${Object.entries(e.plan.counts).filter(([,r])=>r>0).map(([r,o])=>`${N(o,"key")} will be ${r}`).join(", ")}.`;case"applying":return"Rolling back\u2026";case"done":return`Rolled back ${N(e.count,"key")} as revision ${b(e.revision)}.`;case"failed":return e.text}}function Ri({scope:e,target:t,close:n}){let r=E({name:"comparing"}),o=async()=>{r.value={name:"comparing"};try{r.value={name:"review",plan:await Si(e,t)}}catch(p){r.value={name:"failed",...ur(p,!1)}}},s=async p=>{r.value={name:"applying",plan:p};try{r.value={name:"done",...await _i(e,p)}}catch(m){r.value={name:"failed",...ur(m,!0)}}};k(()=>{o()},[]);let a=r.value,c=V(null);Kt(()=>c.current?.focus(),[a.name]);let l="plan"in a?a.plan:void 0,d=a.name==="review"&&a.plan.count>0,u="revision"in t?`revision ${b(t.revision)}`:He(t.timeMs);return i("div",{class:"review",role:"dialog","aria-labelledby":"review",tabIndex:-1,ref:c,onKeyDown:p=>p.key==="Escape"&&a.name!=="applying"&&n(),children:[i("h5",{id:"review",children:["Roll back to ",u,l&&"timeMs"in t&&` (revision ${b(l.revision)})`]}),i("p",{role:"status",class:a.name==="failed"?"error":"",children:Ua(a)}),l&&i(Ga,{plan:l}),i("p",{class:"buttons",children:[l&&d&&i("button",{type:"button",class:"danger",onClick:()=>s(l),children:["Roll back ",N(l.count,"key")]}),a.name==="failed"&&a.mayRetry&&i("button",{type:"button",onClick:o,children:"Review again"}),a.name!=="applying"&&i("button",{type:"button",onClick:n,children:d||a.name==="comparing"?"Cancel":"Close"})]})]})}function Ga({plan:e}){let{changes:t,leasedKeys:n,leasedCount:r}=e;return i(_,{children:[i(hn,{changes:t,hasKeys:!0}),e.count>t.length&&i("p",{class:"faint",children:["The first ",t.length," of ",N(e.count,"key")," are listed."]}),r>0&&i("details",{class:"leased",open:r<=10,children:[i("summary",{children:["Left alone because of a lease: ",N(r,"key")]}),i("ul",{class:"path",children:n.map(o=>i("li",{children:P(o)},o))}),r>n.length&&i("p",{class:"faint",children:["The first ",n.length," are listed."]})]})]})}var Wa=5,Qa=100;function yn(e){let t=H(()=>new gn(e),[]);return yt(()=>{Yt.value+qe.value>=0&&t.refresh()}),t}function dr({timeMs:e,author:t}){return e===void 0?"time and author unknown":`${He(e)} \xB7 ${t}`}function bn({history:e}){let t=E(void 0),n=V(null),r=l=>{n.current=document.activeElement,t.value={target:l,id:(t.value?.id??0)+1}},o=()=>{t.value=void 0,n.current?.focus()};yt(()=>{F.value||(t.value=void 0)});let[s,a]=[e.page.value,e.error.value],c=e.starts.value.length===0;return i("div",{class:"history",children:[i("h3",{children:"History"}),F.value&&i(Pi,{review:r}),t.value&&i(Ri,{scope:e.scope,target:t.value.target,close:o},t.value.id),a&&i("p",{class:"error",children:["The history cannot be read: ",a," ",i("button",{type:"button",class:"quiet",onClick:()=>e.refresh(),children:"Try again"})]}),!s&&!a&&i("p",{class:"faint",children:"Loading\u2026"}),s&&i(Ja,{scope:e.scope,page:s,isFirst:c,review:r}),(s?.hasOlder||!c)&&i("p",{class:"buttons",children:[i("button",{type:"button",onClick:()=>e.older(),disabled:!s?.hasOlder,children:"Older"}),i("button",{type:"button",onClick:()=>e.newer(),disabled:c,children:"Newer"})]})]})}function Ja({scope:e,page:t,isFirst:n,review:r}){let{revisions:o,hasOlder:s,compactRevision:a}=t,c=!s||o.some(({number:l})=>l<=a);return i(_,{children:[o.length===0&&i("p",{class:"faint",children:n?"No changes.":"No older changes."}),i("ul",{class:"revisions",children:o.map(l=>{let d=gi(e,l.number,a),u=d===void 0?void 0:()=>r({revision:d}),f=`${l.number} ${l.number<=a?a:0}`;return i(Xa,{scope:e,revision:l,rollBack:u},f)})}),a>0&&c&&i("p",{class:"faint",children:["Compacted at revision ",b(a),": up to there, only the last change of each key is left."," ",F.value&&e.end!==void 0&&i("button",{type:"button",class:"quiet",onClick:()=>r({revision:a}),children:"Roll back to the compaction"})]})]})}function Xa({scope:e,revision:t,rollBack:n}){let r=E(void 0),o=E(Wa),s=E(""),a=r.value??t,c=a.cutAt!==void 0,l=async()=>{try{o.value>=a.changes.length&&(r.value=await fi(e,a)),o.value=Math.min(o.value+Qa,(r.value??a).changes.length),s.value=""}catch(f){s.value=U(f)}},d=`Revision ${b(t.number)}`,u=`${c?"at least ":""}${N(a.changes.length,"key")}`;return i("li",{"aria-label":d,children:[i("div",{class:"stamp",children:[i("strong",{children:d}),i("span",{class:"faint",children:[dr(t),(c||a.changes.length>1)&&` \xB7 ${u}`]}),F.value&&n&&i("button",{type:"button",class:"quiet",onClick:n,children:"Roll back to here"})]}),i(hn,{changes:a.changes.slice(0,o.value),hasKeys:e.end!==void 0}),(c||o.value<a.changes.length)&&i("button",{type:"button",class:"quiet",onClick:l,children:"More keys"}),s.value&&i("p",{class:"error",children:s.value})]})}function Za(e){let t=E(void 0);return yt(()=>{if(Yt.value+qe.value<0)return;let n=r=>{t.value={pair:r??t.peek()?.pair,isGone:r===void 0,error:""}};Xt(e).then(n,r=>{t.value={pair:void 0,isGone:!1,...t.peek(),error:r.message}})}),t}function Ci({name:e}){let t=Za(e),n=yn({key:e});if(t.value===void 0)return i("p",{class:"faint",children:"Loading\u2026"});let{isGone:r,error:o}=t.value,s=n.newest.value,a=r&&s?.changes[0]?.kind==="deleted"?s:void 0,c=a?.changes[0]?.before??t.value.pair,l=a??(s?.number===c?.modRevision?s:void 0);return i("article",{"aria-label":`Key ${P(e)}`,children:[i("h2",{class:"path",children:P(e)}),o&&i("p",{class:"error",children:o}),r&&i("p",{class:"error",children:c?"The key was deleted. Its last version:":"The key does not exist."}),c&&i(_,{children:[i(Ya,{pair:c,last:l}),i(de,{value:c.value}),i("p",{class:"same",children:i(B,{text:`quoratectl get ${ae(e)}${r?` --rev=${c.modRevision}`:""}`})})]}),F.value&&c&&i(Ho,{name:e,pair:c,newest:r?void 0:c}),i(bn,{history:n}),i("p",{class:"same",children:i(B,{text:`quoratectl history ${ae(e)}`})})]})}function Ya({pair:e,last:t}){let n=[["Changed",`revision ${b(e.modRevision)}`],["Created",`revision ${b(e.createRevision)}`],["Version",b(e.version)],["Size",M(e.value.length)],["Lease",e.lease||"none"]];return t&&n.unshift([t.number===e.modRevision?"Last change":"Deleted",dr(t)]),i(oe,{facts:n})}function Sn(e,t){return e==="\0"&&t==="\0"?"":t===te(e)?e:void 0}function mr(e,t){return Sn(e,t)===""?"all keys":dn(De(e,e,t),void 0)}function wi({start:e,end:t}){let n=yn({key:e,end:t}),[r,o]=[mr(e,t),Sn(e,t)];return i("article",{"aria-label":`Range ${r}`,children:[i("h2",{class:"path",children:r}),i(bn,{history:n}),o!==void 0&&i("p",{class:"same",children:i(B,{text:`quoratectl history ${ae(o)} --prefix`})})]})}var Re=matchMedia("(pointer: coarse)").matches?40:28,xi=10,ec=2500,tc={more:"Loading more\u2026",loading:"Loading\u2026",empty:"No keys",error:""},pr=e=>e.kind==="key"?{key:e.path}:{key:e.start,end:e.end};function nc(e,t){let{key:n,end:r}=pr(e.entry);return e.note===void 0&&n===t?.key&&r===t.end}function rc(e){let t=V(null),[n,r]=O({top:0,height:600});Kt(()=>{let c=t.current;if(!c)return;let l=()=>r({top:c.scrollTop,height:c.clientHeight}),d=new ResizeObserver(l);return d.observe(c),c.addEventListener("scroll",l,{passive:!0}),()=>d.disconnect()},[]);let o=Math.max(0,Math.floor(n.top/Re)-xi),s=Math.min(e,Math.ceil((n.top+n.height)/Re)+xi);return{box:t,first:o,last:s,show:c=>{let l=t.current,d=c*Re;l&&d<l.scrollTop?l.scrollTop=d:l&&d+Re>l.scrollTop+l.clientHeight&&(l.scrollTop=d+Re-l.clientHeight)},page:Math.max(1,Math.floor(n.height/Re)-1)}}function oc(e,t,n,r){let s={ArrowDown:t+1,ArrowUp:t-1,PageDown:t+r,PageUp:t-r,Home:0,End:n.length-1}[e];return s===void 0?void 0:Math.min(n.length-1,Math.max(0,s))}var _n=e=>e?`${e.entry.path}|${e.note??e.entry.kind}`:"";function ic(e){let[{index:t,id:n},r]=O({index:0,id:""}),o=t;if(n!==""&&_n(e[t])!==n){let a=e.findIndex(c=>_n(c)===n);o=a<0?t:a}let s=a=>r({index:a,id:_n(e[a])});return[Math.min(o,Math.max(0,e.length-1)),s]}function sc(e,{tree:t,rows:n,active:r,page:o,use:s}){let a=n[r],c=a?.note===void 0&&a?.entry.kind==="folder"?a.entry:void 0;if(a&&(e==="Enter"||e===" "))return s(a),r;if(e==="ArrowRight"&&c)return c.isOpen?Math.min(n.length-1,r+1):(t.open(c),r);if(e==="ArrowLeft"&&c?.isOpen)return t.close(c),r;if(e==="ArrowLeft"&&a?.parent){let l=n.findIndex(d=>d.note===void 0&&d.entry===a.parent);return Math.max(0,l)}return oc(e,r,n,o)}function ki({tree:e,selected:t,select:n}){let r=e.version.value,o=H(()=>e.rows(),[e,r]),[s,a]=ic(o),{box:c,first:l,last:d,show:u,page:f}=rc(o.length),p=o.slice(l,d),m=H(()=>o.findIndex(g=>nc(g,t)),[o,t?.key,t?.end]);k(()=>{m>=0&&(a(m),u(m))},[m>=0,t?.key,t?.end]),k(()=>{for(let g of p)g.note==="more"&&e.loadMore(g.entry)});let v=g=>{g.note==="error"?e.loadMore(g.entry):g.note===void 0&&g.entry.kind==="key"?n(pr(g.entry)):g.note===void 0&&g.entry.kind==="folder"&&(g.entry.isOpen?e.close(g.entry):e.open(g.entry),n(pr(g.entry)))},y=g=>{let S=sc(g.key,{tree:e,rows:o,active:s,page:f,use:v});S!==void 0&&(g.preventDefault(),a(S),u(S))};return i("div",{class:"tree",ref:c,role:"tree",tabIndex:0,"aria-label":"Keys","aria-activedescendant":o.length>0?`row-${s}`:void 0,onKeyDown:y,children:i("div",{role:"none",style:{height:`${o.length*Re}px`},children:p.map((g,S)=>{let h=l+S;return i(ac,{row:g,index:h,isSelected:h===m,isActive:h===s,use:()=>{a(h),v(g)}},_n(g))})})})}function ac({row:e,index:t,isSelected:n,isActive:r,use:o}){let{entry:s,level:a,parent:c,note:l}=e,d=l===void 0&&s.kind==="folder",u=l===void 0&&performance.now()-s.changedAt<ec,f=["row",r&&"active",n&&"selected",d&&"folder"],p=l?tc[l]||`${s.error} (try again)`:dn(s,c);return i("div",{id:`row-${t}`,role:"treeitem","aria-level":a+1,"aria-selected":n,"aria-expanded":d?s.isOpen:void 0,class:f.filter(Boolean).join(" "),style:{top:`${t*Re}px`,height:`${Re}px`,paddingLeft:`${8+16*a}px`},onClick:o,children:[i("span",{class:"arrow","aria-hidden":"true",children:d?s.isOpen?"\u25BE":"\u25B8":""}),i("span",{class:`name ${u?"fresh":""} ${l?"faint":""}`,children:p},u?s.changedAt:0),d&&s.keys!==void 0&&i("span",{class:"faint",role:"img","aria-label":N(s.keys,"key"),children:b(s.keys)})]})}function cc(){return tt.value==="prefix"?{key:Ee.value||ni().start,end:te(Ee.value)}:tt.value==="key"?{key:Ee.value}:void 0}function Ti({key:e,end:t}){let n=t&&Sn(e,t);return t===void 0?ce("key",e):n===void 0?"#/keys":ce("prefix",n)}var lc={live:"live",busy:"many changes; refreshed every few seconds",off:"not live at the moment"},uc="this member has no leader, so newer changes may be missing";function dc(){let e=E(void 0);return k(()=>{let t=new AbortController;return(async()=>{let r=await ri($.value??null),o=new un(r),[s,...a]=r;s&&a.length===0&&await o.open(s),t.signal.aborted||(e.value=o,await mi(o,t.signal))})(),()=>t.abort()},[]),e.value}function mc({roots:e,search:t,selected:n}){let r=on(e,async({start:s,end:a},c=I(s))=>{let l={key:c,range_end:I(a),search:t},d=await x("etcd/keys",l);return{rows:d.keys.map(K),next:d.next??void 0}}),o=s=>i("a",{href:ce("key",s),children:P(s)});return i(ie,{label:"Matching keys",pager:re(r,[t]),columns:[{title:"Key",class:"main code",cell:o}],empty:"No keys match.",isSelected:s=>s===n?.key})}function pc({tree:e,select:t}){let n=Te.value!==void 0&&L(Te.value,"etcd_server_has_leader")===0,r=n?"off":Ue.value,o=e.roots.length===1?e.roots[0]:void 0;return i("div",{class:"summary",children:[i("p",{role:"status",class:`faint live ${r}`,children:n?uc:lc[r]}),o&&i("button",{type:"button",class:"quiet",onClick:()=>t({key:o.start,end:o.end}),children:["History of ",mr(o.start,o.end)]})]})}function Mi(){let[e,t]=O(""),n=dc(),[r,o]=O(void 0),s=cc()??r,a=V(""),c=d=>{o(d),a.current=Ti(d),tn(a.current)};k(()=>{s&&e===""&&Ti(s)!==a.current&&n?.reveal(s.key)},[n,e,s?.key,s?.end]);let l=s!==void 0&&s.end===void 0;return i("div",{class:"panes",children:[i("div",{class:"panel",children:[i(me,{label:"Search keys",search:t}),F.value&&i(Ko,{created:d=>location.assign(ce("key",d))}),n?.roots.length===0&&i("p",{class:"empty",children:"There are no keys that you may read."}),n&&n.roots.length>0&&i(_,{children:[e?i(mc,{search:e,selected:s,roots:n.roots}):i(ki,{tree:n,selected:s,select:c}),i(pc,{tree:n,select:c})]})]}),i(it,{of:l?s.key:void 0,children:[l&&i(Ci,{name:s.key},s.key),s?.end!==void 0&&i(wi,{start:s.key,end:s.end},JSON.stringify(s)),!s&&i("p",{class:"empty",children:"Choose a key or a folder to see who changed what, and when."})]})]})}function fc(){let e=E(void 0);return k(()=>{let t=async()=>{e.value=await ke("status").catch(()=>{})};t();let n=setInterval(()=>document.hidden||t(),Fn);return()=>clearInterval(n)},[]),e.value}function Ai(){let e=E(""),t=fc(),n=t&&Co(t);return i("form",{class:"login panel",onSubmit:async o=>{o.preventDefault();let s=new FormData(o.target);e.value="";try{await x("login",{name:s.get("name"),password:s.get("password")}),xe.value+=1,await qn()}catch(a){e.value=U(a)}},children:[i("img",{src:"icon.svg",alt:"",width:"44",height:"44"}),i("h1",{children:"Log in to Quorate"}),i("p",{class:"faint",children:t?`Cluster ${t.cluster_id}, member ${t.name}`:"Waiting for the member."}),i("p",{role:"alert",class:"error",children:n??e.value}),i("label",{children:["User name",i("input",{name:"name",required:!0,autocomplete:"username",autocapitalize:"none",spellcheck:!1})]}),i("label",{children:["Password",i("input",{name:"password",type:"password",required:!0,autocomplete:"current-password"})]}),i("button",{type:"submit",class:"primary",disabled:n!==void 0,children:"Log in"})]})}async function Ei(){await x("logout",{}),xe.value+=1,A.value=void 0,_e.value=!0}var gc={"":"M1.5 8.5h3l2-5.5 3 10 2-4.5h3",leases:"M3.5 7.5h9v6h-9zM5.5 7.5v-2.5a2.5 2.5 0 0 1 5 0v2.5",users:"M8 2.5a2.5 2.5 0 1 0 .01 0M3 13.5a5 4 0 0 1 10 0"};function Pn({view:e,name:t,current:n,api:r}){let[o]=r?Ke(A.value,r):[],s=r&&o&&L(o,r.entries);return i("a",{href:`#/${e}`,"aria-current":e===n?"page":void 0,children:[r?i("span",{class:`dot ${r.id}`}):i("svg",{viewBox:"0 0 16 16","aria-hidden":"true",children:i("path",{d:gc[e]})}),t,r&&A.value&&i("span",{class:"amount","aria-hidden":"true",children:s===void 0?"off":fo(s)})]})}function Li({current:e}){return i("header",{class:"side",children:[i("a",{class:"brand",href:"#/",children:[i("img",{src:"icon.svg",alt:"",width:"26",height:"26"})," Quorate"]}),i("nav",{"aria-label":"Pages",children:[i(Pn,{view:"",name:"Overview",current:e}),i("p",{class:"group",children:"Data"}),Ae.map(t=>i(Pn,{view:t.view,name:t.name,current:e,api:t},t.id)),i("p",{class:"group",children:"Cluster"}),i(Pn,{view:"leases",name:"Locks and leases",current:e}),i(Pn,{view:"users",name:"Users and roles",current:e})]}),i("div",{class:"session",children:[i("label",{class:"switch",children:[i("input",{type:"checkbox",checked:F.value,onChange:t=>F.value=t.currentTarget.checked}),"Editing"]}),$.value&&i("button",{type:"button",class:"quiet",onClick:Ei,children:["Log out ",$.value]})]})]})}var Ie=5,fr=720,Ge=C(new Map);function vc(e){let t=e.at(-1)?.[0]??0,n=[];for(let[r,o,s,a,c,l]of e){let d=Math.round((t-r)/Ie);d<fr&&(n[d]={requests:o,writes:s,events:a,flushMs:c??void 0,memoryBytes:l*2**20})}return n}var Oi=new Map;async function Ni(){let e=await ke("timeline"),t=Date.now();Ge.value=new Map(e.map(({id:n,samples:r})=>{r!==null&&Oi.set(n,{samples:vc(JSON.parse(r)),atMs:t});let o=Oi.get(n)??{samples:[],atMs:t},s=Math.min(fr,Math.round((t-o.atMs)/1e3/Ie));return[n,new Array(s).concat(o.samples).slice(0,fr)]}))}var Ot=e=>e.reduce((t,n)=>t+n,0),Di=e=>Math.max(...e);function Rn(e,t,n){let r=[...e.values()],o=Math.max(0,...r.map(s=>s.length));return Array.from({length:o},(s,a)=>{let l=r.map(d=>d[o-1-a]).map(d=>d&&t(d)).filter(d=>d!==void 0);return l.length===0?void 0:n(l)})}var[gr,at]=[300,100],hc=[120,300,900,1800,3600];function yc(e,t,n){let r=[[]];return e.forEach((o,s)=>{if(o===void 0)r.push([]);else{let a=gr*(1-(e.length-1-s)/t);r.at(-1)?.push(`${a.toFixed(1)} ${(at-1-o/n*(at-8)).toFixed(1)}`)}}),r.filter(o=>o.length>0)}var bc=e=>`M${e[0]?.split(" ")[0]} ${at}L${e.join("L")}V${at}Z`;function ct({title:e,series:t,format:n,tone:r=""}){let[o,s]=O(void 0),a=hc.find(m=>m>=t.length*Ie)??3600,c=a/Ie,l=Math.max(0,...t.filter(m=>m!==void 0)),d=t[t.length-1-(o??0)],u=d===void 0?"\u2013":n(d),f=yc(t,c,l||1),p=m=>{let{right:v,width:y}=m.currentTarget.getBoundingClientRect();s(Math.max(0,Math.round((v-m.clientX)/y*c)))};return i("figure",{class:`chart ${r}`,children:[i("figcaption",{children:[i("span",{children:e}),i("strong",{children:u})]}),i("svg",{viewBox:`0 0 ${gr} ${at}`,preserveAspectRatio:"none",role:"img","aria-label":`${e}: at most ${n(l)} in the last ${G(a)}`,onPointerMove:p,onPointerLeave:()=>s(void 0),children:[i("path",{class:"area",d:f.map(bc).join("")}),i("path",{class:"line",d:f.map(m=>`M${m.join("L")}h0`).join("")}),o!==void 0&&i("path",{class:"pointer",d:`M${gr*(1-o/c)} 0V${at}`})]}),i("p",{class:"axis",children:[i("span",{children:o?`${G(o*Ie)} ago`:`last ${G(a)}`}),i("span",{children:["peak ",n(l)]})]})]})}function Sc(e,t){if(e.error!==null)return e.name===""?"not started":"down";let n=nn(t);return n?.id===e.id?"leader":e.is_learner?"learner":n===void 0&&Wn(e)?"voter":"follower"}function _c(e){let t=Gn(e);return t===void 0?e.report?"none":"\u2013":t>0?`${G(t)} left`:"expired"}function Pc(e){let t=L(e,"etcd_mvcc_db_total_size_in_bytes"),n=L(e,"etcd_server_quota_backend_bytes")??0;return t===void 0?"\u2013":n>0?`${M(t)} of ${M(n)}`:M(t)}var Nt=(e,t)=>e==null?"\u2013":t(e);function Rc({member:e,found:t}){let n=nn(t),r=n?.id===t.member_id&&e.error===null&&!e.is_learner;if(!F.value||!r||n?.id===e.id)return null;let o=BigInt(`0x${e.id}`).toString();return i("button",{type:"button",onClick:()=>x("v3/maintenance/transfer-leadership",{targetID:o}).catch(()=>{}),children:"Make leader"})}function Cc({member:e,found:t}){let n=Sc(e,t),r=Ge.value.get(e.id)?.[0]?.requests,o=[["Release",e.report?.release??"older"],["Requests",Nt(r&&Ot(r),et)],["Read latency",Nt(e.report?.read_ms,en)],["Behind",Nt(Un(t,e),s=>s===1?"1 entry":`${b(s)} entries`)],["Data",Pc(e)],["Free disk",Nt(yo(e),M)],["Memory",Nt(L(e,"process_resident_memory_bytes"),M)],["Certificate",_c(e)]];return i("li",{class:`card ${n==="down"?"down":""}`,children:[i("header",{children:[i("h3",{children:[ne(e)," ",i("span",{class:`pill ${n.replace(" ","-")}`,children:n})]}),i("span",{class:"served",children:Ae.filter(s=>_t(e,s)).map(s=>i("span",{class:`dot ${s.id}`,role:"img","aria-label":`Serves ${s.name}`,title:`Serves ${s.name}`},s.id))})]}),i("p",{class:"faint",children:[e.client_urls.join(", ")||e.peer_urls.join(", "),e.id===t.member_id&&" \xB7 serves this page"]}),e.error===null?i(oe,{facts:o,class:"grid"}):i("p",{class:"error",children:e.error}),i(Rc,{member:e,found:t})]})}function Ii(){let e=A.value;return i(Pe,{id:"members",title:"Members",side:i(B,{text:"quoratectl top"}),children:i("ul",{class:"cards",children:e?.members.map(t=>i(Cc,{member:t,found:e},t.id))})})}function wc(){k(()=>{let e=()=>document.hidden||Ni().catch(()=>{});e();let t=setInterval(e,Ie*1e3);return()=>clearInterval(t)},[])}function xc({api:e,index:t}){let[n]=Ke(A.value,e),r=Rn(Ge.value,o=>o.requests[t],Ot);return i("li",{class:`panel api ${e.id}`,children:[i("h2",{children:[i("a",{href:`#/${e.view}`,children:e.name}),i("span",{class:"faint",children:n?N(L(n,e.entries)??0,e.noun):"not enabled"})]}),n&&i(ct,{title:"Requests",series:r,format:et,tone:e.id})]})}function Vi(){wc();let e=n=>Rn(Ge.value,n,Di),t=Rn(Ge.value,n=>n.events,Ot);return i(_,{children:[i("ul",{class:"apis","aria-label":"APIs",children:A.value&&Ae.map((n,r)=>i(xc,{api:n,index:r},n.id))}),i(Ii,{}),i(Pe,{id:"rates",title:"Whole cluster",children:i("div",{class:"charts",children:[i(ct,{title:"Writes, all APIs",series:e(n=>n.writes),format:et}),i(ct,{title:"Watch events",series:t,format:et}),i(ct,{title:"Slowest log flush, p99",series:e(n=>n.flushMs),format:en}),i(ct,{title:"Highest memory",series:e(n=>n.memoryBytes),format:M})]})})]})}var $i=16,Bi=["string","hash","list","set","zset","stream"],ji=e=>({...e,name:St(e.name)}),Fi=(e,t)=>mn(e,`redis/${t}/`);async function vr(e,t,n){let r=await x("redis/value",{database:e,key:I(t),cursor:n}),o=r.rows.map(({cells:s,omitted:a})=>({cells:s.map(St),omitted:a}));return{key:ji(r.key),rows:o,next:r.next??void 0}}function qi(e,t,n,r){return on(t,async(o,s)=>{let a={database:e,prefix:I(o),search:n,type:r||void 0,cursor:s},c=await x("redis/keys",a),l=c.keys.map(ji);return s===void 0&&c.next===null&&l.sort((d,u)=>d.name.bytes<u.name.bytes?-1:1),{rows:l,next:c.next??void 0}})}var Hi=(e,t)=>ce("redis",`${e}/${t}`),Tc={hash:"field",list:"item",set:"member",zset:"member"};function Ki({type:e,length:t}){return e==="stream"?t===1?"1 entry":`${b(t)} entries`:e==="string"?M(t):N(t,Tc[e]??"element")}var zi=({ttl_ms:e})=>e===null?"none":G(e/1e3);function Cn({text:e}){return i(_,{children:[e&&P(e.bytes),e&&e.bytes.length<e.length&&i("span",{class:"faint",children:["\u2026 ",M(e.length)," in all"]})]})}function Mc({entry:e}){let t=e.cells.filter((n,r)=>r%2===1);return i(_,{children:[t.map((n,r)=>i("span",{class:"pair",children:[i("span",{class:"token name",children:i(Cn,{text:n})})," ",i(Cn,{text:e.cells[2*r+2]})]},r)),e.omitted>0&&i("span",{class:"faint",children:["and ",N(e.omitted>>1,"more field")]})]})}var We=(e,t,n)=>({title:e,class:`code ${n}`,cell:r=>i(Cn,{text:r.cells[t]})}),Ac={hash:[We("Field",0,"wrapped third"),We("Value",1,"wrapped")],list:[{title:"Index",class:"number",cell:(e,t)=>t},We("Item",0,"wrapped main")],set:[We("Member",0,"wrapped")],zset:[We("Member",0,"wrapped main"),We("Score",1,"number")],stream:[We("Id",0,""),{title:"Fields",class:"code wrapped main",cell:e=>i(Mc,{entry:e})}]},Ec={string:"GET $",hash:"HGETALL $",list:"LRANGE $ 0 -1",set:"SMEMBERS $",zset:"ZRANGE $ 0 -1 WITHSCORES",stream:"XRANGE $ - +"};function Lc({database:e,name:t,found:n}){let r=re(s=>vr(e,t,s),[n.type]),o=Ac[n.type]??[];return i(ie,{label:"Elements",pager:r,columns:o,empty:"Empty",total:n.length})}function Oc({database:e,name:t}){let{value:n,error:r}=le(()=>vr(e,t),[]),o=n?.key.type==="string"?n.rows[0]?.cells[0]:void 0,s=Ec[n?.key.type??""]?.replace("$",()=>ae(t));return i("article",{"aria-label":`Key ${P(t)}`,children:[i("h2",{class:"path",children:P(t)}),i(Oe,{error:r}),n&&i(_,{children:[i(oe,{facts:[["Type",n.key.type],["Time to live",zi(n.key)],["Size",Ki(n.key)]]}),o?i(de,{value:o.bytes,length:o.length}):i(Lc,{database:e,name:t,found:n.key}),i("p",{class:"same",children:i(B,{text:`redis-cli ${e===0?"":`-n ${e} `}${s}`})})]})]})}function Nc({database:e,prefixes:t,search:n,type:r,selected:o}){let s=re(qi(e,t,n,r),[e,t.join(),n,r]),c=[{title:"Key",class:"main code",cell:({name:p})=>p.bytes.length<p.length?i(Cn,{text:p}):i("a",{href:Hi(e,p.bytes),children:P(p.bytes)||'""'})},{title:"Type",cell:p=>i("span",{class:`pill ${p.type}`,children:p.type})},{title:"TTL",class:"number",cell:p=>p.ttl_ms===null?"\u2013":zi(p)},{title:"Size",class:"number minor",cell:Ki}],l=t[0]==="",d=l&&!n&&!r?Te.value?.report?.redis_keys?.[e]:void 0;return i(ie,{label:"Keys",pager:s,columns:c,empty:`No keys${l?"":" that you may list"}${n||r?" match":""}.`,total:d,isSelected:p=>p.name.bytes===o})}function Ui(){let[,e="0",t]=/^(\d+)(?:\/(.*))?$/s.exec(Ee.value)??[],[n,r]=[Number(e),t],[o,s]=O(""),[a,c]=O(""),l=le(()=>At($.value??null),[$.value]),{prefixes:d,names:u}=Fi(l.value??[],n),f=Te.value?.report?.redis_keys??[],p=Array.from({length:$i},(v,y)=>[String(y),`Database ${y}${f[y]?` (${b(f[y])})`:""}`]),m=Bi.map(v=>[v,v]);return i("div",{class:"panes even",children:[i("div",{class:"panel",children:[i(me,{label:"Search keys",search:s,children:[i(Lt,{label:"Database",value:e,options:p,choose:v=>location.assign(`#/redis/${v}`)}),i(Lt,{label:"Type",value:a,options:[["","All types"],...m],choose:c})]}),d.length+u.length>0&&d[0]!==""&&i("p",{class:"note",children:["You may read",d.map(v=>i("code",{children:[P(v),"*"]},v)),u.map(v=>i("a",{class:"path",href:Hi(n,v),children:P(v)},v))]}),l.value&&i(Nc,{database:n,prefixes:d,search:o,type:a,selected:r})]}),i(it,{of:r,hint:"Choose a key to see its value.",children:r!==void 0&&i(Oc,{database:n,name:r},Ee.value)})]})}var Gi=20,Dc=[[/^redis\/channel\//,"Redis channels"],[/^redis\/(\d+)\//,"Redis database $1"],[/^redis\//,"Redis"],[/^dynamodb\//,"DynamoDB"]];function Ic({start:e,end:t}){if(e<="\0"&&t==="\0")return["everything",""];if(t!==te(e)&&t!==`${e}\0`)return["etcd",`${P(e)} to ${t==="\0"?"the end":P(t)}`];let[n,r]=Dc.find(([s])=>s.test(e))??[/^/,"etcd"],o=P(e.replace(n,""));return[n.exec(e)?.[0].replace(n,r)??r,t===te(e)?`${o}*`:o]}var Vc={READ:"read",WRITE:"write",READWRITE:"read, write"};function $c({grants:e}){let[t,n]=O(!1);return i("ul",{class:"permissions",children:[e.length===0&&i("li",{class:"faint",children:"none"}),e.slice(0,t?void 0:Gi).map((r,o)=>{let[s,a]=Ic(r);return i("li",{children:[i("span",{class:`pill ${r.type==="READ"?"set":"zset"}`,children:Vc[r.type]}),i("span",{class:"faint",children:s})," ",i("code",{children:a})]},o)}),!t&&e.length>Gi&&i("li",{children:i("button",{type:"button",class:"link",onClick:()=>n(!0),children:["Show all ",e.length]})})]})}function Bc({roles:e}){return i("span",{class:"pills",children:[e.length===0&&i("span",{class:"faint",children:"none"}),e.map(t=>i("a",{class:"pill string",href:Le("users",t),children:J(t)},t))]})}function Wi({noun:e,own:t,details:n,column:r,only:o=""}){let[s,a]=O(void 0),c=H(()=>{let y,g=async()=>(await x(`v3/auth/${e}/list`,{}))[`${e}s`]??[],S=h=>h instanceof Se&&h.status===403&&$.value?t($.value):Promise.reject(h);return()=>y??=g().catch(S)},[rt.value]),l=y=>s===void 0&&o?y===o:y.toLowerCase().includes(s?.toLowerCase()??""),d=y=>n(y).then(g=>({name:y,details:g}),g=>({name:y,error:U(g)})),u=async()=>(await c()).filter(l),f=re(sn(u,d),[c,s]),p=le(u,[c,s]).value?.length,m=[{title:"Name",class:"code wrapped third",cell:y=>J(y.name)},{...r,cell:(y,g)=>y.details?r.cell(y.details,g):i("span",{class:"error",children:y.error})}];return i(Pe,{id:e,title:e==="user"?"Users":"Roles",command:`quoratectl ${e} list`,side:o&&i("a",{href:"#/users",children:"Show all"}),children:[i(me,{label:`Search ${e}s`,search:a}),i(ie,{label:`List of ${e}s`,pager:f,columns:m,total:p,empty:`No ${e}s${s?" match":""}.`})]})}function Qi(){let e=$.value,t=le(async()=>!e||(await Mt(e)).includes("root"),[e]).value;return i(_,{children:[i(ot,{title:"Users and roles",children:i(Qn,{})}),e===null&&i("p",{class:"panel note",children:["Authentication is disabled, so roles have no effect. Enable it with"," ",i(B,{text:"quoratectl auth enable"})]}),t===!1&&i("p",{class:"panel note",children:"Without the role root, you see only yourself and your roles."}),e!==void 0&&i("div",{class:"panes",children:[i(Wi,{noun:"user",own:async n=>[n],details:Mt,column:{title:"Roles",class:"wrapped",cell:n=>i(Bc,{roles:n})}}),i(Wi,{noun:"role",only:ge.value,own:Mt,details:ir,column:{title:"Permissions",class:"wrapped",cell:n=>i($c,{grants:n})}},ge.value)]})]})}var ve=C(void 0);W(()=>{_e.value&&(ve.value=void 0)});var Ji=e=>x("zookeeper/znode",{login:ve.peek(),path:e}),Xi=(e,t,n)=>x("zookeeper/children",{login:ve.peek(),path:e,search:t,after:n}),jc=["read","write","create","delete","admin"],Zi=e=>jc.filter((t,n)=>e&1<<n);var hr=e=>Le("zookeeper",e.slice(1)),qc=e=>e.slice(0,e.lastIndexOf("/"))||"/";function Hc({path:e}){let t=e.split("/").filter(n=>n!=="");return i("nav",{class:"crumbs path","aria-label":"Ancestors",children:[i("a",{href:hr("/"),children:"root"}),t.map((n,r)=>i("a",{href:hr(`/${t.slice(0,r+1).join("/")}`),children:J(n)},r))]})}function Kc({path:e,search:t,selected:n}){let r=E(!1),s=re(async u=>{let f=await Xi(e,t,u);return r.value=f.has_skipped||u!==void 0&&r.peek(),{rows:f.znodes,next:f.next??void 0}},[e,t,ve.value]),l=[{title:"Znode",class:"main code",cell:u=>i("a",{href:hr(u.path),class:u.stat?.num_children?"parent":void 0,children:J(u.path.slice(e==="/"?1:e.length+1))})},{title:"Kind",cell:({stat:u})=>u===null?i("span",{class:"pill bad",children:"no access"}):u.ephemeral_owner&&i("span",{class:"pill zset",children:"ephemeral"})},{title:"Children",class:"number",cell:({stat:u})=>u?.num_children?b(u.num_children):"\u2013"},{title:"Size",class:"number minor",cell:({stat:u})=>u?M(u.data_length):"\u2013"}],d=t?"No znodes that you may list match.":"No children.";return i(_,{children:[r.value&&i("p",{class:"note",children:"The search skips what you may not list, and stops 64 levels down."}),i(ie,{label:"Znodes",pager:s,columns:l,empty:d,isSelected:u=>u.path===n})]})}function zc({stat:e,session:t}){let n=[["Modified",He(e.mtime_ms)],["Created",He(e.ctime_ms)],["Children",b(e.num_children)],["Size",M(e.data_length)],["Versions",`data ${e.version} \xB7 children ${e.cversion} \xB7 ACL ${e.aversion}`],["czxid",e.czxid],["mzxid",e.mzxid],["pzxid",e.pzxid]];if(e.ephemeral_owner){let r=t?` \xB7 timeout ${G(t.timeout_ms/1e3)} \xB7 ${N(t.ephemerals,"ephemeral znode")}`:"";n.push(["Session",e.ephemeral_owner+r])}return n}function Uc({path:e,znode:t}){let n=t.data&&St(t.data);return i(_,{children:[n?i(de,{value:n.bytes,length:n.length}):i("p",{class:"note",children:"The ACL does not allow you to read the data."}),i("h3",{children:"Stat"}),i(oe,{facts:zc(t),class:"listed"}),i("h3",{children:"ACL"}),i("ul",{class:"grants","aria-label":"ACL",children:t.acl.map(({scheme:r,id:o,permissions:s},a)=>i("li",{children:[i("code",{children:J(`${r}:${o}`)}),i("span",{class:"pills",children:Zi(s).map(c=>i("span",{class:"pill",children:c},c))})]},a))}),i("p",{class:"same",children:i(B,{text:`quoratectl zookeeper get ${ae(Q(e))}`})})]})}function Gc({identities:e}){let t=n=>{n.preventDefault();let r=new FormData(n.target);ve.value={user:String(r.get("user")),password:String(r.get("password"))}};return i("details",{class:"identities",open:e===void 0,children:[i("summary",{children:e?`Reading as ${e.join(", ")}`:"Read with ZooKeeper credentials"}),i("p",{class:"faint",children:"The roles of the cluster do not apply to znodes. Use a digest or SASL user, or super."}),ve.value?i("button",{type:"button",onClick:()=>ve.value=void 0,children:["Forget the credentials of ",ve.value.user]}):i("form",{class:"search",onSubmit:t,children:[i("input",{name:"user","aria-label":"ZooKeeper user",placeholder:"User",required:!0,autocomplete:"off"}),i("input",{name:"password","aria-label":"ZooKeeper password",placeholder:"Password",type:"password",autocomplete:"off"}),i("button",{type:"submit",children:"Use"})]})]})}function Yi(){let e=`/${ge.value.replace(/^\/+|\/+$/g,"")}`,{value:t,error:n}=le(()=>Ji(e),[e,ve.value]),[r,o]=O(""),[s,a]=O(void 0);return k(()=>{let c=r!==""&&s!==void 0&&e.startsWith(s);(t||n)&&!c&&a(t?.data&&t.stat.num_children>0?e:qc(e))},[t,n,r]),i("div",{class:"panes even",children:[i("div",{class:"panel",children:[i(me,{label:"Search this subtree",search:o}),i(Hc,{path:s??"/"}),s!==void 0&&i(Kc,{path:s,search:r,selected:e})]}),i(it,{of:t&&e!==s?e:void 0,children:i("article",{"aria-label":`Znode ${J(e)}`,children:[i("h2",{class:"path",children:J(e)}),i(Oe,{error:n}),t&&i(Uc,{path:e,znode:t}),(t||n)!==void 0&&i(Gc,{identities:t?.identities})]})})]})}var es=new Map([["keys",Mi],["redis",Ui],["zookeeper",Yi],["dynamodb",ui],["leases",Jo],["users",Qi]]);function Wc(){let e=["key","prefix"].includes(tt.value)?"keys":tt.value;return es.has(e)?e:""}function Qc(){let e=Wc();if(k(()=>scrollTo({top:0}),[e]),_e.value)return i("main",{class:"alone",children:i(Ai,{})});let t=es.get(e)??Vi,n=Ae.find(r=>r.view===e);return i("div",{class:"frame",children:[i(Li,{current:e}),i("main",{children:[i(di,{isTitle:e===""}),n?i(wo,{api:n,children:i(t,{})}):i(t,{}),i("footer",{class:"faint",children:["Cluster ",A.value?.cluster_id," \xB7 ",i("a",{href:"licenses.txt",children:"Licenses"})]})]},$.value??"")]})}Lr(i(Qc,{}),document.getElementById("app"));uo();vo();
